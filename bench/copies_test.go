package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/remote/objstore"
	"github.com/atollstore/atoll/internal/remote/s3test"
)

var (
	copiesBinary = flag.String("atoll", "../bin/atoll", "the binary that BenchmarkCopies measures")
	copiesSize   = flag.String("size", "2G", "the size of its volume")
)

// BenchmarkCopies measures a volume's first copy to Garage, and the next after 1 % of its pages
// have changed, beside restic on a file with the same bytes. Both compress and encrypt. Each
// iteration is a round. It is no scenario of the command because only tests may import s3test.
func BenchmarkCopies(b *testing.B) {
	if installed("restic") != nil || s3test.Program(string(s3test.Garage)) == "" {
		b.Skip("needs restic and garage; run ATOLL_LONG=1 make packages")
	}
	size, err := atoll.ParseSize(*copiesSize)
	if err != nil || size < piece || size%piece != 0 {
		b.Fatalf("-size %s: want whole MiB", *copiesSize)
	}
	bench := &versionsBench{options: options{bin: *copiesBinary, dir: b.TempDir(), size: size}}
	for round := 0; b.Loop(); round++ {
		if err := bench.copiesRound(b.Context(), round); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(0, "ns/op") // most of a round is its set-up
	bench.table.print(os.Stdout, "copies")
}

// backupTool copies its own disk to its own place in the bucket.
type backupTool struct {
	disk  disk
	store objstore.Config
	copy  func(context.Context) error
}

func (b *versionsBench) copiesRound(ctx context.Context, round int) (err error) {
	var undo cleanups
	defer undo.run(&err)
	size, dir := b.size, filepath.Join(b.dir, "s3")
	undo.add(func() error { return os.RemoveAll(dir) })
	server, err := s3test.Run(s3test.Garage, dir)
	if err != nil {
		return err
	}
	undo.add(func() error { server.Stop(); return nil })
	var tools [2]backupTool
	if tools[0], err = b.atollTool(ctx, &undo, server, dir, size); err != nil {
		return err
	}
	if tools[1], err = resticTool(ctx, &undo, server, dir); err != nil {
		return err
	}
	whole, scattered := make([]int, size/piece), mathrand.Perm(int(size / page))[:size/page/100]
	for i := range whole {
		whole[i] = i
	}
	for _, step := range []struct {
		text   string
		unit   int
		places []int
		most   float64 // of restic's time
	}{
		{"first copy", piece, whole, 1},
		{"1 % changed", page, scattered, 0.1},
	} {
		b.tell("round %d: %s, %d MiB", round+1, step.text, size/piece)
		if err := writeAlike(ctx, step.unit, step.places, tools[0].disk, tools[1].disk); err != nil {
			return err
		}
		var seconds, sent [2]float64
		for _, i := range []int{round % 2, 1 - round%2} {
			if seconds[i], sent[i], err = tools[i].measure(ctx); err != nil {
				return err
			}
		}
		b.table.add(step.text+" (beside: restic)", "s", goal{}, seconds[0], seconds[1])
		b.table.add(step.text+": of restic's time", "×", goal{most: step.most}, seconds[0]/seconds[1])
		b.table.add(step.text+": stored", "MB", goal{}, sent[0]/megab, sent[1]/megab)
	}
	return nil
}

// atollTool starts a server with a volume and a remote. Its files go into dir.
func (b *versionsBench) atollTool(ctx context.Context, undo *cleanups, server *s3test.Server, dir string, size int64) (backupTool, error) {
	c, err := b.cluster(ctx, "copies")
	if err != nil {
		return backupTool{}, err
	}
	undo.add(c.remove)
	vol, err := c.create(ctx, "disk", size, "writeback")
	if err != nil {
		return backupTool{}, err
	}
	undo.add(vol.Close)
	store, key, login := server.Config(nil), filepath.Join(dir, "key"), filepath.Join(dir, "login")
	err = errors.Join(os.WriteFile(login, []byte(strings.Join(server.Env(), "\n")), 0o600), c.run(ctx, "remote", "keygen", key))
	if err == nil {
		err = c.run(ctx, "remote", "add", "vault", store.Address, "--region", store.Region, "--key-file", key, "--credentials-file", login)
	}
	return backupTool{vol, store, func(ctx context.Context) error { return c.run(ctx, "remote", "copy", "vault", "disk") }}, err
}

// resticTool makes a file and a repository. restic sees none of the user's settings.
func resticTool(ctx context.Context, undo *cleanups, server *s3test.Server, dir string) (backupTool, error) {
	store, path, password := server.Config(nil), filepath.Join(dir, "disk"), rand.Text()
	f, err := os.Create(path)
	if err != nil {
		return backupTool{}, err
	}
	undo.add(f.Close)
	restic := func(ctx context.Context, args ...string) error {
		cmd := exec.CommandContext(ctx, "restic", append([]string{"--quiet", "--repo", "s3:" + store.Address}, args...)...)
		cmd.Env = append(server.Env(), "AWS_DEFAULT_REGION="+store.Region, "RESTIC_PASSWORD="+password, "HOME="+dir, "TMPDIR="+dir)
		_, err := capture(cmd)
		return err
	}
	return backupTool{file{f}, store, func(ctx context.Context) error { return restic(ctx, "backup", path) }}, restic(ctx, "init")
}

// writeAlike gives places of unit bytes the same new contents on each disk. They neither repeat nor compress.
func writeAlike(ctx context.Context, unit int, places []int, disks ...disk) error {
	err := inOrder(ctx, extent{count: int64(len(places))}, loadDepth, func(ctx context.Context, i int64) error {
		data := noise(unit)
		defer data.Release()
		for _, d := range disks {
			if err := d.WriteAt(ctx, data.Bytes(), int64(places[i])*int64(unit), false); err != nil {
				return err
			}
		}
		return nil
	})
	for _, d := range disks {
		err = errors.Join(err, d.Flush(ctx))
	}
	return err
}

// measure makes a copy, and returns its time and by how many bytes the store has grown.
func (t backupTool) measure(ctx context.Context) (seconds, bytes float64, err error) {
	before, err := t.stored(ctx)
	if err != nil {
		return 0, 0, err
	}
	start := time.Now()
	if err := t.copy(ctx); err != nil {
		return 0, 0, err
	}
	took := time.Since(start)
	after, err := t.stored(ctx)
	return took.Seconds(), float64(after - before), err
}

func (t backupTool) stored(ctx context.Context) (bytes int64, err error) {
	store, err := objstore.Open(t.store)
	if err != nil {
		return 0, err
	}
	defer store.Close()
	err = store.List(ctx, "", "", func(o objstore.Object) bool {
		bytes += o.Size
		return true
	})
	return bytes, err
}
