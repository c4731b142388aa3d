package ingest_test

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export/exporttest"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const page = atoll.BlockSize

// wantPages compares the first byte of each page with a letter; "-" stands for zero.
func wantPages(p *exporttest.Primary, o *mediaset.Handle, want string) {
	p.Helper()
	data, got := make([]byte, len(want)*page), ""
	p.Want(o.Volume().Read(p.Context(), data, 0), nil)
	for i := range want {
		got += string(cmp.Or(data[i*page], '-'))
	}
	if got != want {
		p.Fatalf("the pages are %q, want %q", got, want)
	}
}

func snapshot(p *exporttest.Primary, o *mediaset.Handle, name string) uint64 {
	p.Helper()
	v, err := o.Volume().Backup(p.Context(), volume.BackupOptions{Name: name})
	p.Want(err, nil)
	return v.Number
}

func TestDiffNeedsItsStartVersion(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		o := p.Create("disk", catalog.Root)
		snapshot(p, o, "old")
		p.Want(p.Fill(o, 0, page, 'a'), nil)
		snapshot(p, o, "current")
		for _, c := range []struct {
			from, to string
			want     error
		}{{"old", "new", atoll.ErrConflict}, {"absent", "new", atoll.ErrNotExist}, {"current", "old", atoll.ErrExist}, {"current", "new", nil}} {
			_, err := ingest.BeginImport(ctx, o, &atollv1.BeginImportRequest{From: c.from, To: c.to}, nil)
			p.Want(err, c.want)
		}
	})
}

func TestSilentImportIsRolledBack(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		o, other := p.Create("disk", catalog.Root), p.Create("other", catalog.Root)
		p.Want(p.Fill(o, 0, 2*page, 'a'), nil)
		x, err := ingest.BeginImport(ctx, o, &atollv1.BeginImportRequest{SizeBytes: page}, nil)
		p.Want(err, nil)
		p.Want(p.Fill(o, 0, page, 'b'), nil)
		findAfter := func(silence time.Duration, in *mediaset.Handle) error {
			time.Sleep(silence)
			ingest.ExpireImports(p.Media, p.Exports, 3*time.Second)
			_, err := ingest.FindImport(p.Media, in.ID(), x.ID(), false)
			return err
		}
		p.Want(findAfter(0, other), atoll.ErrNotExist)
		p.Want(findAfter(2*time.Second, o), nil)
		p.Want(findAfter(2*time.Second, o), nil)
		p.Want(findAfter(3*time.Second, o), atoll.ErrNotExist)
		wantPages(p, o, "aa")
	})
}

// Pages apply to their base, whatever the target has written since, and only if the writer commits.
func TestPagesReplaceTheWorkingState(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		source, target := p.Create("source", catalog.Root), p.Create("target", catalog.Root)
		target.Release() // A writer of pages must be the only user. The volume stays open.
		send := func(version, sourceBase, targetBase uint64) *ingest.PageWriter {
			p.Want(p.Fill(target, 0, 4*page, 'x'), nil)
			r, err := ingest.ReadPages(ctx, p.Media, source.ID(), medium.VersionSpec{Number: version}, sourceBase)
			p.Want(err, nil)
			defer r.Close()
			w, err := ingest.WritePages(ctx, p.Media, target.Medium().Info(), r.Layout(), ingest.WriteOptions{Base: targetBase})
			p.Want(err, nil)
			p.Want(r.Changes(ctx, 0, func(off, n int64, hole bool) bool {
				if hole {
					p.Want(w.Zero(ctx, off, n), nil)
					return true
				}
				data := make([]byte, n)
				p.Want(r.ReadAt(ctx, data, off), nil)
				p.Want(w.WriteAt(ctx, data, off), nil)
				return true
			}), nil)
			return w
		}
		p.Want(p.Fill(source, 0, 3*page, 'a'), nil)
		first := snapshot(p, source, "first")
		p.Want(p.Fill(source, 0, page, 'b'), nil)
		p.Want(source.Volume().Discard(ctx, page, page, true), nil)
		second := snapshot(p, source, "second")

		p.Want(send(first, 0, 0).Abort(), nil)
		wantPages(p, target, "xxxx")
		base, err := send(first, 0, 0).Commit(ctx, volume.BackupOptions{})
		p.Want(err, nil)
		wantPages(p, target, "aaa-")
		_, err = send(second, first, base.Number).Commit(ctx, volume.BackupOptions{})
		p.Want(err, nil)
		wantPages(p, target, "b-a-")
	})
}
