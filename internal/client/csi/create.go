package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// claim is a request for a volume.
type claim struct {
	*spec.CreateVolumeRequest
	parameters
	path string // path is the full name of the claim's medium.
}

func (c *controller) CreateVolume(ctx context.Context, r *spec.CreateVolumeRequest) (*spec.CreateVolumeResponse, error) {
	name, err := storedName(r.Name)
	if err != nil {
		return nil, err
	}
	if len(r.VolumeCapabilities) == 0 {
		return nil, driver.Invalid("the volume capabilities are missing")
	}
	p, err := parseParameters(r.Parameters, r.MutableParameters)
	if err != nil {
		return nil, err
	}
	unlock, err := c.volumeNames.TryLock(name)
	if err != nil {
		return nil, err
	}
	defer unlock()
	want := claim{r, p, c.path(name)}
	medium, err := c.findOrCreate(ctx, want)
	if err != nil {
		return nil, err
	}
	if medium.Properties[requestProperty] != want.hash() || checkUse(medium.Kind, p, r.VolumeCapabilities) != nil || !inRange(capacity(medium), r.CapacityRange) {
		return nil, status.Errorf(codes.AlreadyExists, "%q exists with another size, kind, source or parameters", medium.Path)
	}
	volume := volumeMessage(medium)
	volume.ContentSource = r.VolumeContentSource
	if medium.Properties[pendingProperty] != "" {
		if err := c.finish(ctx, want, medium); err != nil {
			return nil, c.abandon(ctx, medium, err)
		}
	}
	return &spec.CreateVolumeResponse{Volume: volume}, nil
}

// hash covers what a repeated request must repeat exactly.
func (w claim) hash() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%q %q", w.VolumeContentSource.GetSnapshot().GetSnapshotId(), w.VolumeContentSource.GetVolume().GetVolumeId())
	for _, all := range []map[string]string{w.Parameters, w.MutableParameters} {
		for _, key := range ownKeys(all) {
			fmt.Fprintf(&text, " %q=%q", key, all[key])
		}
	}
	return hash(text.String())
}

// wantedKind returns the kind of medium for a claim without a source.
func (w claim) wantedKind() string {
	shared := slices.ContainsFunc(w.VolumeCapabilities, func(c *spec.VolumeCapability) bool {
		return c.GetMount() != nil && (driver.MultiNode(c) || c.GetMount().FsType == driver.SharedFS)
	})
	if shared {
		return cmp.Or(w.kind, driver.KindFileSystem)
	}
	return cmp.Or(w.kind, driver.KindVolume)
}

// pendingProperties returns the properties of a new medium that finish must still grow to size.
func (w claim) pendingProperties(size int64) map[string]string {
	return map[string]string{requestProperty: w.hash(), pendingProperty: "true", sizeProperty: strconv.FormatInt(size, 10)}
}

// findOrCreate returns the medium with the claim's name.
func (c *controller) findOrCreate(ctx context.Context, want claim) (*atollv1.Entry, error) {
	lookUp := func() (*atollv1.Entry, error) {
		return c.api.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: want.path})
	}
	medium, err := lookUp()
	switch {
	case errors.Is(err, atoll.ErrNotExist):
	case err != nil: // an earlier call may have created it
		return nil, retryable(err)
	case medium.Properties[driver.DeletedProperty] == "":
		return medium, nil
	default: // an unfinished deletion holds the name
		if _, err := c.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: medium.Id}); err != nil {
			return nil, err
		}
	}
	if want.VolumeContentSource == nil {
		err = c.createEmpty(ctx, want)
	} else {
		err = c.createClone(ctx, want)
	}
	if err != nil && !errors.Is(err, atoll.ErrExist) { // an earlier call may have arrived late
		return nil, err
	}
	if medium, err = lookUp(); err != nil {
		return nil, retryable(err)
	}
	return medium, nil
}

func (c *controller) createEmpty(ctx context.Context, want claim) error {
	kind := want.wantedKind()
	if err := checkUse(kind, want.parameters, want.VolumeCapabilities); err != nil {
		return err
	}
	var minSize int64
	if kind == driver.KindVolume {
		minSize = minFormatSize(want.VolumeCapabilities)
	}
	size, err := chooseSize(want.CapacityRange, minSize, defaultSize)
	if err != nil {
		return err
	}
	request := &atollv1.CreateVolumeRequest{Name: want.path, Kind: kind, Cache: want.cache, Redundancy: want.redundancy, Limits: want.limits}
	request.DiskClass, request.ColdClass, request.ColdAfter = named(want.class), named(want.coldClass), want.coldAfter
	request.Compress = want.compress != nil && *want.compress
	if want.minReplicas != nil {
		request.MinReplicas = *want.minReplicas
	}
	if kind == driver.KindVolume {
		request.SizeBytes, request.Properties = size, map[string]string{requestProperty: want.hash()}
	} else {
		request.Properties = want.pendingProperties(size)
	}
	_, err = c.api.Volumes.CreateVolume(ctx, request)
	return err
}

// finish completes the creation of a file system or a clone.
func (c *controller) finish(ctx context.Context, want claim, medium *atollv1.Entry) error {
	if want.VolumeContentSource != nil {
		if err := c.dropCloneVersion(ctx, want); err != nil {
			return err
		}
		if err := c.modify(ctx, medium, want.parameters); err != nil {
			return err
		}
	}
	if err := c.grow(ctx, medium, capacity(medium)); err != nil {
		return err
	}
	done := map[string]string{pendingProperty: ""}
	if medium.Kind == driver.KindVolume {
		done[sizeProperty] = ""
	}
	return c.setProperties(ctx, medium, done)
}

// abandon deletes a pending medium if cause is an error after which Kubernetes assumes that there
// is no volume. It returns the error for the call.
func (c *controller) abandon(ctx context.Context, medium *atollv1.Entry, cause error) error {
	if !isFinal(cause) {
		return cause
	}
	if err := c.deleteMedium(ctx, medium); err != nil {
		return retryable(errors.Join(cause, err))
	}
	return cause
}

// isFinal reports whether the sidecars take an error to mean that nothing was created. After
// other errors they repeat the call, even if its claim is deleted meanwhile.
func isFinal(err error) bool {
	switch status.Code(driver.Status(err)) {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Aborted:
		return false
	}
	return true
}

// retryable returns an error with err's text that is not final.
func retryable(err error) error {
	return status.Error(codes.Unavailable, status.Convert(driver.Status(err)).Message())
}
