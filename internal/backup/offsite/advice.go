package offsite

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// advised adds hints to a store's refusals. A client would otherwise take them for the cluster's,
// and advise on its own login.
type advised struct {
	objstore.Store
	rec catalog.Remote
}

func (a advised) advise(err error) error {
	switch {
	case errors.Is(err, objstore.ErrExpired) && a.rec.CredentialsFile != "":
		return api.WithHint(err, "put a new token into "+a.rec.CredentialsFile+" on every server")
	case errors.Is(err, objstore.ErrExpired):
		return api.WithHint(err, "a token in the servers' environment cannot be renewed; add the remote with --credentials-file")
	case errors.Is(err, atoll.ErrIdentity):
		return api.WithHint(err, "check the store's host name, or name its CA with --remote-ca-file")
	case errors.Is(err, atoll.ErrDenied) && a.rec.Kind == catalog.RemoteDirectory:
		return api.WithHint(err, "let the server's user read and write the directory")
	case errors.Is(err, atoll.ErrDenied) && !a.rec.AsOf.IsZero():
		return api.WithHint(err, "check the credentials, the region, and that the account has s3:ListBucketVersions and s3:GetObjectVersion")
	case errors.Is(err, atoll.ErrDenied):
		return api.WithHint(err, "check the credentials, the region, and that the account may list, read, write and delete in the bucket")
	}
	return err
}

func (a advised) Put(ctx context.Context, name string, data []byte) error {
	return a.advise(a.Store.Put(ctx, name, data))
}

func (a advised) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	n, size, err := a.Store.Get(ctx, name, off, p)
	return n, size, a.advise(err)
}

func (a advised) List(ctx context.Context, prefix, after string, fn func(objstore.Object) bool) error {
	return a.advise(a.Store.List(ctx, prefix, after, fn))
}

func (a advised) Delete(ctx context.Context, name string) error {
	return a.advise(a.Store.Delete(ctx, name))
}
