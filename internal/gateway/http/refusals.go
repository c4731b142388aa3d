package http

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

var errShareState = api.WithHint(fmt.Errorf("the name is reserved for the state of an NFS or SMB share: %w", atoll.ErrDenied), "only root on a mount reaches it")

// isShareState reports whether an entry is one that this gateway neither shows nor touches.
func isShareState(dir uint64, name string) bool { return dir == fs.Root && fs.IsShareState(name) }

// explain names the cause of a refusal by the file system, which a client would otherwise take for a missing login.
func explain(c *fs.Client, err error) error {
	const flags = "the file or its directory is immutable or append-only; lsattr on a mount shows that"
	switch {
	case err == nil || api.Hint(err) != "":
	case errors.Is(err, fs.ErrCrossDevice):
		return api.WithHint(err, "the bucket keeps versions by their keys, so only S3 clients can move these objects")
	case !errors.Is(err, fs.ErrPerm):
	case c.Versioning().Mode != 0:
		return api.WithHint(err, "the bucket locks each new object, so only S3 clients can store, replace or delete them; or "+flags)
	case c.Versioning().State != fs.Unversioned:
		return api.WithHint(err, "the bucket keeps versions, so only S3 clients can replace or delete its objects; or "+flags)
	default:
		return api.WithHint(err, flags)
	}
	return err
}
