package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
)

// dataset is what BenchmarkCopies copies. Step 0 writes all of it, and step 1 a scattered
// hundredth. The bytes are the same in every run, and neither repeat nor compress.
type dataset interface {
	// name returns the name of the dataset and of its medium.
	name() string
	toAtoll(ctx context.Context, c *cluster, step int) error
	toPath(ctx context.Context, path string, step int) error
}

// placesOf returns which of n places a step writes.
func placesOf(step, n int) []int {
	if step > 0 {
		return rand.New(rand.NewPCG(uint64(step), 0)).Perm(n)[:n/100]
	}
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}

// contents fills p with what a step writes at a place.
func contents(p []byte, step, place int) {
	seed := [32]byte{byte(step)}
	copy(seed[1:], fmt.Sprint(place))
	_, _ = rand.NewChaCha8(seed).Read(p)
}

// volumeData is a volume or an image of that many bytes, which changes in pages.
type volumeData int64

func (volumeData) name() string { return "volume" }

func (v volumeData) toAtoll(ctx context.Context, c *cluster, step int) error {
	if step == 0 {
		if err := c.run(ctx, "volume", "create", v.name(), fmt.Sprint(int64(v)), "--cache", "volatile"); err != nil {
			return err
		}
	}
	vol, err := c.open(ctx, v.name())
	if err != nil {
		return err
	}
	return errors.Join(v.write(ctx, vol, step), vol.Close())
}

func (v volumeData) toPath(ctx context.Context, path string, step int) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(v.write(ctx, file{f}, step), f.Close())
}

func (v volumeData) write(ctx context.Context, d disk, step int) error {
	unit := []int{piece, page}[step]
	places := placesOf(step, int(v)/unit)
	err := inOrder(ctx, extent{count: int64(len(places))}, loadDepth, func(ctx context.Context, i int64) error {
		data := host.Alloc(unit)
		defer data.Release()
		contents(data.Bytes(), step, places[i])
		return d.WriteAt(ctx, data.Bytes(), int64(places[i])*int64(unit), false)
	})
	return errors.Join(err, d.Flush(ctx))
}

// fileData is a tree of that many files of 1 KiB, which are written whole. For Atoll it needs a mount.
type fileData int

func (fileData) name() string { return "files" }

func (f fileData) toAtoll(ctx context.Context, c *cluster, step int) error {
	dir := filepath.Join(filepath.Dir(c.dir), "mounted")
	if step == 0 {
		if err := errors.Join(os.MkdirAll(dir, 0o755), c.run(ctx, "fs", "create", f.name())); err != nil {
			return err
		}
	}
	if err := c.run(ctx, "mount", f.name(), dir); err != nil {
		return err
	}
	return errors.Join(f.toPath(ctx, dir, step), c.run(context.WithoutCancel(ctx), "umount", dir))
}

func (f fileData) toPath(ctx context.Context, root string, step int) error {
	byDirectory := make([][]int, (int(f)+filesOfADir-1)/filesOfADir)
	for _, place := range placesOf(step, int(f)) {
		byDirectory[place/filesOfADir] = append(byDirectory[place/filesOfADir], place)
	}
	err := inOrder(ctx, extent{count: int64(len(byDirectory))}, fileMakers, func(_ context.Context, i int64) error {
		dir, data := filepath.Join(root, fmt.Sprint(i)), make([]byte, 1<<10)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		for _, place := range byDirectory[i] {
			contents(data, step, place)
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("file", place)), data, 0o644); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	top, err := os.Open(root)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(top.Fd())), top.Close())
}
