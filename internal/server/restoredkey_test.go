package server

import (
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The backup is from before encryption, and the restored server has no key.
func TestOldBackupKeepsEncryptionOn(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		r := newRefillable(t)
		cfg := r.config(1)
		s := r.start(cfg)
		saved := backUp(t, s)
		mustStop(t, s)
		keyed := *cfg
		keyed.Key.File = writeKeys(t, filepath.Join(testDir(t), "keys"), "one")
		s = r.start(&keyed)
		createWithByte(t, s, "secret", 1)

		s = r.restoreTo(s, cfg, saved)
		want(t, errorOf(s.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "plain", SizeBytes: 1 << 20})), crypt.ErrKey)
		mustStop(t, s)
		s = r.start(&keyed)
		defer mustStop(t, s)
		wantFirstByte(t, s, "secret", 1)
	})
}

func TestOldBackupRevivesNoClusterKey(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		r, ctx, ok := newRefillable(t), t.Context(), succeeds(t)
		keys := writeKeys(t, filepath.Join(testDir(t), "keys"), "old")
		cfg := r.config(1, "--key-file", keys)
		s := r.start(cfg)
		createWithByte(t, s, "disk", 1)
		saved := backUp(t, s)
		writeKeys(t, keys, "new", "old")
		ok(s.control.Keys.RotateKey(ctx, &atollv1.RotateKeyRequest{}))

		s = r.restoreTo(s, cfg, saved)
		if key := s.cat.State().Encryption.Key; key != crypttest.Key("new").ID() {
			t.Errorf("new media get the cluster key %s", key)
		}
		eventually(t, "the old key is not needed", func() bool { return len(s.cat.State().Encryption.Former) == 0 })
		ok(s.control.Keys.RotateKey(ctx, &atollv1.RotateKeyRequest{})) // Scripts for 0.5.0 do that.
		mustStop(t, s)
		writeKeys(t, keys, "new")
		s = r.start(cfg)
		defer mustStop(t, s)
		wantFirstByte(t, s, "disk", 1)
	})
}
