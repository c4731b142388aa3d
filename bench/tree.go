package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Of the scenario with many files.
const (
	manyFiles   = 10_000_000
	firstFiles  = manyFiles / 200 // with which the rest is compared
	filesOfADir = 1000
	fileMakers  = 6
)

// tree fills a file system of a server that may have 512 MB with ten million files of 100
// bytes, and looks whether anything takes longer, or more memory, than with few. The first and
// the last are made on a mount, those between are copies.
// It mounts, and so needs root.
func (b *versionsBench) tree(ctx context.Context) error {
	c, err := b.cluster(ctx, "tree", "--memory", "512M", "--disk-limit", "12G")
	if err != nil {
		return err
	}
	t := treeBench{b: b, c: c, dir: filepath.Join(b.dir, "mounted"), at: map[string]float64{}}
	err = t.run(ctx)
	if err != nil {
		_ = c.run(ctx, "umount", "--force", t.dir) // else its data cannot be removed
	}
	return errors.Join(err, c.remove())
}

type treeBench struct {
	b   *versionsBench
	c   *cluster
	dir string
	at  map[string]float64 // figures with few files
}

func (t *treeBench) run(ctx context.Context) error {
	if err := errors.Join(os.Mkdir(t.dir, 0o755), t.c.run(ctx, "fs", "create", "files"), t.mount(ctx)); err != nil {
		return err
	}
	all := manyFiles / int(t.b.scale)
	few := firstFiles / int(t.b.scale)
	for _, from := range []int{0, all - few} {
		if err := t.multiply(ctx, from/few-1); err != nil {
			return err
		}
		took, err := timed(func() error { return t.fill(ctx, from, from+few) })
		if err != nil {
			return err
		}
		t.add("making", "k/s", goal{}, float64(few)/took/1e3, from > 0)
		if err := t.look(ctx, from > 0); err != nil {
			return err
		}
	}
	took, err := timed(func() error { return t.c.run(ctx, "fs", "rm", "-r", "files:/tree") })
	t.b.table.add("files: removing the first and last", "k/s", goal{}, float64(2*few)/took/1e3)
	t.b.table.add("files: so many", "M", goal{}, float64(all)/1e6)
	return errors.Join(err, t.c.run(ctx, "umount", t.dir))
}

// multiply makes so many copies of the tree, two at a time. A mount would have to hear of each file.
func (t *treeBench) multiply(ctx context.Context, copies int) error {
	if err := t.c.run(ctx, "umount", t.dir); err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(2)
	for i := range copies {
		g.Go(func() error { return t.c.run(gctx, "cp", "files:/tree", "files:/copy"+strconv.Itoa(i)) })
		if i%20 == 19 {
			t.b.tell("tree: copy %d of %d, %.0f MB", i+1, copies, memory(t.c))
		}
	}
	return errors.Join(g.Wait(), t.mount(ctx))
}

// add notes a figure: with few files for later, with all beside that.
func (t *treeBench) add(what, unit string, g goal, v float64, all bool) {
	if !all {
		t.at[what] = v
		return
	}
	t.b.table.add("files: "+what+" (beside: few)", unit, g, v, t.at[what])
}

func (t *treeBench) mount(ctx context.Context) error {
	return t.c.run(ctx, "mount", "files", t.dir)
}

// fill makes the files from a number up to another one, in directories of a thousand.
func (t *treeBench) fill(ctx context.Context, from, to int) error {
	data := make([]byte, 100)
	fails := make([]error, fileMakers)
	var wg sync.WaitGroup
	for w := range fileMakers {
		wg.Go(func() {
			for i := from + w*filesOfADir; i < to && fails[w] == nil; i += fileMakers * filesOfADir {
				dir := filepath.Join(t.dir, "tree", strconv.Itoa(i/filesOfADir%100), strconv.Itoa(i/filesOfADir))
				fails[w] = errors.Join(os.MkdirAll(dir, 0o755), ctx.Err())
				for k := i; k < min(i+filesOfADir, to) && fails[w] == nil; k++ {
					fails[w] = os.WriteFile(filepath.Join(dir, fmt.Sprintf("file%d", k)), data, 0o644)
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(fails...)
}

// look measures what must not depend on the number of files.
func (t *treeBench) look(ctx context.Context, all bool) error {
	t.add("most memory of the server", "MB", goal{most: 512}, memory(t.c), all)
	var took []float64
	for range 5 {
		d, err := timed(func() error { return backup(ctx, t.c, "files") })
		if err != nil {
			return err
		}
		took = append(took, 1e3*d)
	}
	t.add("a backup", "ms", goal{most: 50}, middle(took), all)
	if err := errors.Join(t.c.run(ctx, "umount", t.dir), t.c.stop(), t.c.start(ctx)); err != nil {
		return err
	}
	d, err := timed(func() error { return t.mount(ctx) })
	t.add("opening and mounting, with the command", "ms", goal{most: 2000}, 1e3*d, all)
	if err == nil {
		d, err = timed(func() error { _, err := os.ReadDir(filepath.Join(t.dir, "tree", "0", "0")); return err })
		t.add("listing a directory then", "ms", goal{most: 500}, 1e3*d, all)
	}
	return err
}
