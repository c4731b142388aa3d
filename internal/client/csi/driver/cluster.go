package driver

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// DeletedProperty marks a medium whose claim is deleted, and which stays for its snapshots.
const DeletedProperty = "csi.deleted"

// Cluster is the driver's directory in an Atoll cluster.
type Cluster struct {
	API       *api.Client
	Directory string // Directory has no leading or trailing slash.
}

// Find returns the medium with a volume ID, which is the medium's ID. Its Path is its present name.
// The error is ErrNotExist if the ID is malformed or the claim is deleted, and for what FindAny
// does not find.
func (c *Cluster) Find(ctx context.Context, id string) (*atollv1.Entry, error) {
	e, err := c.FindAny(ctx, id)
	if err == nil && e.Properties[DeletedProperty] != "" {
		return nil, c.notFound(id)
	}
	return e, err
}

// FindAny is Find, but also finds a medium that stays only for its snapshots. It does not find
// databases, media in the trash, or media outside the directory.
func (c *Cluster) FindAny(ctx context.Context, id string) (*atollv1.Entry, error) {
	if !IsVolumeID(id) {
		return nil, c.notFound(id)
	}
	e, err := c.API.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Id: id})
	switch {
	case errors.Is(err, atoll.ErrNotExist):
		return nil, c.notFound(id)
	case err != nil:
		return nil, fmt.Errorf("find volume %s: %w", id, err)
	case !strings.HasPrefix(e.Path, c.Directory+"/"), e.Kind != KindVolume && e.Kind != KindFileSystem:
		return nil, c.notFound(id)
	}
	return e, nil
}

// IsVolumeID reports whether text has the form of a volume ID.
func IsVolumeID(text string) bool {
	id, err := atoll.ParseMediumID(text)
	return err == nil && id.String() == text
}

func (c *Cluster) notFound(id string) error {
	return fmt.Errorf("volume %.128q in directory %q: %w", id, c.Directory, atoll.ErrNotExist)
}
