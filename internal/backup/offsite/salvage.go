package offsite

import (
	"context"
	"fmt"
	"sort"
	"strconv"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

const (
	// maxLost bounds the ranges and the files that a restore with holes tracks.
	maxLost = 100_000
	// A job's record lists this many ranges, and paths of this total length. The log gets the others.
	maxListedRanges = 1000
	maxListedPaths  = 64 << 10
)

// withHolesHint says what can be had of a damaged copy.
func withHolesHint(err error, remote string) error {
	return api.WithHint(err, fmt.Sprintf("--allow-holes restores what is intact; %q lists other copies", "atoll remote copies "+remote))
}

// losses collects the ranges that a restore has skipped.
type losses struct {
	bytes     int64
	ranges    [][2]int64 // The offsets ascend.
	truncated bool
}

func (l *losses) add(off, n int64) {
	l.bytes += n
	l.truncated = len(l.ranges) == maxLost
	if !l.truncated {
		l.ranges = append(l.ranges, [2]int64{off, n})
	}
}

func (l *losses) overlaps(off, n int64) bool {
	i := sort.Search(len(l.ranges), func(i int) bool { return l.ranges[i][0]+l.ranges[i][1] > off })
	return i < len(l.ranges) && l.ranges[i][0] < off+n
}

// record returns nil if nothing is lost. It has no files yet.
func (l *losses) record(kind catalog.MediumKind) *catalog.RestoreLoss {
	if l.bytes == 0 {
		return nil
	}
	return &catalog.RestoreLoss{
		Bytes: l.bytes, Ranges: l.ranges[:min(len(l.ranges), maxListedRanges)], MoreRanges: len(l.ranges) > maxListedRanges,
		MoreFiles: kind == catalog.KindFS, Index: kind != catalog.KindVolume && l.overlaps(0, pebblefs.DataStart),
	}
}

// salvage fills a medium with the intact pages of a copy, and commits it. The loss is recorded
// first, so that no crash leaves a medium whose holes are not reported.
func (r *Runner) salvage(ctx context.Context, store *Store, j *job, rec catalog.Medium, c Copy, pages *ingest.PageWriter) error {
	var lost losses
	if err := store.Salvage(ctx, c.ID, pages, j.progress, lost.add); err != nil {
		return err
	}
	loss := lost.record(rec.Kind)
	save := func() error {
		_, err := r.update(ctx, j.RemoteJob, func(rec *catalog.RemoteJob) { rec.Loss = loss })
		return err
	}
	if err := save(); err != nil {
		return err
	}
	memo := restoreMemo(c, j.Remote)
	if loss != nil {
		memo += fmt.Sprintf(", with %s lost", atoll.HumanSize(loss.Bytes))
		r.recordDamage(ctx, store, c.Medium, c.ID)
	}
	version, err := pages.Commit(ctx, volume.BackupOptions{Name: c.Meta.VersionName, Memo: memo})
	if err != nil && loss != nil && loss.Index && !retryable(catalog.RemoteJob{}, err) {
		return api.WithHint(fmt.Errorf("a part of its index is lost: %v: %w", err, atoll.ErrCorrupt), "restore another copy")
	}
	if err != nil || loss == nil {
		return err
	}
	for _, unlisted := range lost.ranges[len(loss.Ranges):] {
		r.opts.Log.Warn("range lost in a restore", "task", j.ID, "off", unlisted[0], "len", unlisted[1])
	}
	if rec.Kind != catalog.KindFS {
		return nil
	}
	if err := r.listLostFiles(ctx, j, rec, version.Number, &lost, loss); err != nil {
		j.note("the files with holes cannot be listed: %v", err)
	}
	return save()
}

// listLostFiles adds to loss the files of a version that have holes.
func (r *Runner) listLostFiles(ctx context.Context, j *job, rec catalog.Medium, version uint64, lost *losses, loss *catalog.RestoreLoss) error {
	handle, err := r.opts.Media.OpenEngine(ctx, rec, strconv.FormatUint(version, 10))
	if err != nil {
		return err
	}
	defer handle.Leave()
	files, ok := handle.Engine.(*fs.FS)
	if !ok {
		return atoll.ErrUnsupported
	}
	paths, more, err := files.FilesAt(ctx, lost.overlaps, maxLost)
	if err != nil {
		return err
	}
	length := 0
	for _, path := range paths {
		if !utf8.ValidString(path) {
			path = strconv.Quote(path)
		}
		length += len(path)
		if length <= maxListedPaths {
			loss.Files = append(loss.Files, path)
		} else {
			r.opts.Log.Warn("file restored with holes", "task", j.ID, "path", path)
		}
	}
	loss.MoreFiles = more || lost.truncated || len(loss.Files) < len(paths)
	return nil
}
