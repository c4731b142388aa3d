package service

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
)

func TestRotationNeedsTheOldKeyAndANewOne(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		old, file := crypttest.Key("old"), filepath.Join(r.TempDir(), "keys")
		keys := &encryptionService{
			cat: r.Catalog, router: r.Options.Router, keys: crypt.NewKeyring(old), keySource: crypt.Source{File: file}, session: r.Session, note: r.Options.Note,
		}
		rotate := func(names ...string) (*atollv1.RotateKeyResponse, error) {
			var text []byte
			for _, name := range names {
				text = fmt.Appendf(text, "%x\n", crypttest.Secret(name))
			}
			r.Want(os.WriteFile(file, text, 0o600), nil)
			return keys.RotateKey(ctx, &atollv1.RotateKeyRequest{})
		}
		wantKey := func(name string) {
			r.Helper()
			e := r.Must(keys.GetEncryption(ctx, &atollv1.GetEncryptionRequest{})).Encryption
			if e.State != api.EncryptionOn || e.KeyId != string(crypttest.Key(name).ID()) {
				r.Errorf("got %v, want the key %q alone", e, name)
			}
		}
		r.Fails(atoll.ErrInvalid, "encryption is not on")(rotate("new", "old"))
		r.Must(r.Catalog.EnableEncryption(ctx, old.ID()))
		r.Fails(crypt.ErrKey, "is not among its keys")(rotate("new"))
		r.Fails(atoll.ErrInvalid, "is the cluster's key already")(rotate("old", "new"))
		wantKey("old")
		if out := r.Must(rotate("new", "old")); !out.Done {
			r.Errorf("the rotation is unfinished: %v", out)
		}
		wantKey("new")
	})
}
