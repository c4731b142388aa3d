package fs

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A comparison reads only the pages that were written since the version, wherever they are by now.
func TestSameDataReadsOnlyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, ctx := mediumtest.NewCluster(t, 3), t.Context()
		defer cluster.Close()
		v := fstest.New(t, cluster)
		defer v.Close()
		attach := func(vol *volume.Volume) (*FS, *Client) {
			f, err := Open(ctx, vol, Options{ReadOnly: vol.ReadOnly()})
			no(t, err)
			return f, f.Attach(ClientOptions{})
		}
		f, now := attach(v.Volume)
		defer func() { no(t, f.Close(ctx)) }()
		const distant, size = 1 << 30, 1<<30 + 3
		file, err := now.Make(Root, "f", Make{Mode: modeReg | 0o644})
		no(t, err)
		no(t, now.Write(ctx, file.Ino, bytes.Repeat([]byte("x"), 2<<20), 0, false))
		no(t, now.Write(ctx, file.Ino, []byte("end"), distant, false))
		no(t, f.Freeze(ctx, func(ctx context.Context) error {
			_, err := v.Backup(ctx, volume.BackupOptions{})
			return err
		}))
		version, closeVersion, err := v.Version(ctx, 1)
		no(t, err)
		defer func() { no(t, closeVersion(ctx)) }()
		past, old := attach(version)
		defer func() { no(t, past.Close(ctx)) }()
		c, err := Compare(ctx, old, now)
		no(t, err)
		compare := func() (same bool, read int64) {
			before := version.Stats().ReadBytes
			same, err := c.SameData(ctx, file.Ino, file.Ino, size)
			no(t, err)
			return same, version.Stats().ReadBytes - before
		}
		compare() // This reads the version's index.

		for _, step := range []struct {
			data  string
			off   int64
			same  bool
			pages int64 // pages is how many are read of the version.
		}{
			{"", 0, true, 0},
			{"x", 1<<20 + 5000, true, 1},
			{"\x00", distant / 2, true, 1},
			{"y", distant + 2, false, 2},
			{"y", distant / 2, false, 1},
			{"y", 0, false, 1},
		} {
			no(t, now.Write(ctx, file.Ino, []byte(step.data), step.off, false))
			for i, flush := range []func(context.Context) error{func(context.Context) error { return nil }, f.Sync} {
				no(t, flush(ctx))
				if same, read := compare(); same != step.same || read != step.pages*pageSize {
					t.Errorf("%q at %d, %d syncs: same %t after %d bytes", step.data, step.off, i, same, read)
				}
			}
		}
	})
}
