package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

var (
	copiesBinary = flag.String("atoll", "../bin/atoll", "the binary that BenchmarkCopies measures")
	copiesSize   = flag.String("size", "10G", "the size of its volume")
	copiesFiles  = flag.Int("files", 1_000_000, "the number of its files")
)

// BenchmarkCopies measures a medium's first copy to Garage, and the next after 1 % of it has changed, beside restic on
// the same bytes. Both compress and encrypt. Each iteration is a round. It is not a scenario of the bench command
// because only tests may import s3test.
func BenchmarkCopies(b *testing.B) {
	if installed("restic") != nil || s3test.Program(string(s3test.Garage)) == "" {
		b.Skip("needs restic and garage; run ATOLL_LONG=1 make packages")
	}
	size, err := atoll.ParseSize(*copiesSize)
	if err != nil || size < piece || size%piece != 0 || *copiesFiles < 100 {
		b.Fatalf("-size %s -files %d: want whole MiB, and 100 files or more", *copiesSize, *copiesFiles)
	}
	for _, data := range []dataset{volumeData(size), fileData(*copiesFiles)} {
		b.Run(data.name(), func(b *testing.B) {
			bench := &versionsBench{options: options{bin: *copiesBinary, dir: b.TempDir(), size: size}}
			for round := 0; b.Loop(); round++ {
				if err := bench.copiesRound(b.Context(), data, round); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(0, "ns/op") // Most of a round is its set-up.
			bench.table.print(os.Stdout, "copies: "+data.name())
		})
	}
}

// copySteps lists the states of a dataset, with the goal for each copy as a fraction of restic's time.
var copySteps = [...]struct {
	text     string
	maxRatio float64
}{{"first copy", 1}, {"1 % changed", 0.1}}

// backupTool copies a dataset to its own place in the bucket.
type backupTool struct {
	store objstore.Config
	// write brings the data to the state of a step.
	write func(ctx context.Context, step int) error
	copy  func(context.Context) error
	// finish takes further figures. It may be nil.
	finish func(context.Context) error
}

type toolMaker func(ctx context.Context, undo *cleanups, server *s3test.Server, dir string, data dataset) (backupTool, error)

type copyCost struct{ seconds, bytes float64 }

// copiesRound runs the tools one after another, so that the disk holds the data of only one.
func (b *versionsBench) copiesRound(ctx context.Context, data dataset, round int) (err error) {
	var costs [2][len(copySteps)]copyCost
	for _, i := range []int{round % 2, 1 - round%2} {
		if costs[i], err = b.measureTool(ctx, []toolMaker{b.atollTool, resticTool}[i], data); err != nil {
			return err
		}
	}
	for i, step := range copySteps {
		ours, restic := costs[0][i], costs[1][i]
		b.table.add(step.text+" (beside: restic)", "s", goal{}, ours.seconds, restic.seconds)
		b.table.add(step.text+": of restic's time", "×", goal{most: step.maxRatio}, ours.seconds/restic.seconds)
		b.table.add(step.text+": stored", "MB", goal{}, ours.bytes/megab, restic.bytes/megab)
	}
	return nil
}

func (b *versionsBench) measureTool(ctx context.Context, start toolMaker, data dataset) (costs [len(copySteps)]copyCost, err error) {
	var undo cleanups
	defer undo.run(&err)
	dir := filepath.Join(b.dir, "s3")
	undo.add(func() error { return os.RemoveAll(dir) })
	server, err := s3test.Run(s3test.Garage, dir)
	if err != nil {
		return costs, err
	}
	undo.add(func() error { server.Stop(); return nil })
	tool, err := start(ctx, &undo, server, dir, data)
	if err != nil {
		return costs, err
	}
	for i, step := range copySteps {
		writing, err := timed(func() error { return tool.write(ctx, i) })
		if err == nil {
			costs[i], err = tool.measure(ctx)
		}
		if err != nil {
			return costs, err
		}
		b.tell("%s: written in %.1f s; %.1f MB in %.1f s", step.text, writing, costs[i].bytes/megab, costs[i].seconds)
	}
	if tool.finish != nil {
		err = tool.finish(ctx)
	}
	return costs, err
}

// atollTool starts a server with a medium and a remote. Its files go into dir.
func (b *versionsBench) atollTool(ctx context.Context, undo *cleanups, server *s3test.Server, dir string, data dataset) (backupTool, error) {
	c, err := b.cluster(ctx, "copies", "--memory", strconv.Itoa(memoryLimit)+"M", "--replicas", "1")
	if err != nil {
		return backupTool{}, err
	}
	undo.add(c.remove)
	key, login := filepath.Join(dir, "key"), filepath.Join(dir, "login")
	addRemote := func(name string, store objstore.Config) error {
		return c.run(ctx, "remote", "add", name, store.Address, "--region", store.Region, "--key-file", key, "--credentials-file", login)
	}
	tool := backupTool{
		store: server.Config(nil),
		write: func(ctx context.Context, step int) error { return data.toAtoll(ctx, c, step) },
		copy:  func(ctx context.Context) error { return c.run(ctx, "remote", "copy", "vault", data.name()) },
		finish: func(ctx context.Context) error {
			if err := addRemote("second", server.Config(nil)); err != nil {
				return err
			}
			err := b.latencyBesideCopy(ctx, c, data.name())
			b.table.add("peak memory, of --memory", "×", goal{most: 1}, memory(c)/memoryLimit)
			return err
		},
	}
	err = errors.Join(os.WriteFile(login, []byte(strings.Join(server.Env(), "\n")), 0o600), c.run(ctx, "remote", "keygen", key))
	return tool, errors.Join(err, addRemote("vault", tool.store))
}

// latencyBesideCopy measures durable writes to a small volume before and during a first copy.
func (b *versionsBench) latencyBesideCopy(ctx context.Context, c *cluster, name string) error {
	const size, phase = 256 << 20, 10 * time.Second
	vol, err := c.create(ctx, "client", size, "writethrough")
	if err != nil {
		return err
	}
	defer vol.Close()
	l := startLoad(ctx, vol, spread(size, size), 1)
	begun := time.Now()
	err = retry.Sleep(ctx, phase)
	calm := time.Now()
	copying, cancel := context.WithTimeout(ctx, phase)
	defer cancel()
	if failed := c.run(copying, "remote", "copy", "second", name); copying.Err() == nil {
		err = errors.Join(err, failed)
	}
	end := time.Now()
	_, loadErr := l.stop()
	with, without := l.p99(calm, end), l.p99(begun, calm)
	b.table.add("4K write, p99 meanwhile (beside: before)", "µs", goal{}, float64(with.Microseconds()), float64(without.Microseconds()))
	b.table.add("4K write, p99 meanwhile: of before", "×", goal{most: 2}, float64(with)/float64(without))
	return errors.Join(err, loadErr)
}

// resticTool makes a repository. restic sees none of the user's settings.
func resticTool(ctx context.Context, _ *cleanups, server *s3test.Server, dir string, data dataset) (backupTool, error) {
	store, path, password := server.Config(nil), filepath.Join(dir, data.name()), rand.Text()
	restic := func(ctx context.Context, args ...string) error {
		cmd := exec.CommandContext(ctx, "restic", append([]string{"--quiet", "--repo", "s3:" + store.Address}, args...)...)
		cmd.Env = append(server.Env(), "AWS_DEFAULT_REGION="+store.Region, "RESTIC_PASSWORD="+password, "HOME="+dir, "TMPDIR="+dir)
		_, err := capture(cmd)
		return err
	}
	return backupTool{
		store: store,
		write: func(ctx context.Context, step int) error { return data.toPath(ctx, path, step) },
		copy:  func(ctx context.Context) error { return restic(ctx, "backup", path) },
	}, restic(ctx, "init")
}

// measure makes a copy, and returns its time and by how many bytes the store has grown.
func (t backupTool) measure(ctx context.Context) (copyCost, error) {
	before, err := t.stored(ctx)
	if err != nil {
		return copyCost{}, err
	}
	seconds, err := timed(func() error { return t.copy(ctx) })
	if err != nil {
		return copyCost{}, err
	}
	after, err := t.stored(ctx)
	return copyCost{seconds, float64(after - before)}, err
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
