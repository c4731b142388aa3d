package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// compressionWait bounds how long the compression of a volume may take.
const compressionWait = 10 * time.Minute

// compressionScenario measures compression on three servers with links of 1 Gbit/s and modelled disks.
func compressionScenario(name string, model rig.Model) scenario {
	return rigScenario(name, func(b *versionsBench, ctx context.Context, w *rig.World) error {
		if err := installed("fio"); err != nil {
			return err
		}
		// Small caches let reads reach the disks.
		args := []string{"--scrub-rate", "0", "--spare", "0", "--memory", b.serverMemory}
		z := &compressionBench{hardware{versionsBench: b, Cluster: rig.Cluster{World: w, Mbits: 1000, Model: model, Args: args}}}
		defer z.Kill()
		if err := z.prepare(ctx); err != nil {
			return err
		}
		if err := z.writes(ctx); err != nil {
			return err
		}
		return z.reads(ctx)
	})
}

// compressionBench has the volumes "plain" and "compressed", which hold the same text, and "writer".
type compressionBench struct{ hardware }

func (z *compressionBench) size() int64 { return max(192/z.scale, 8) << 20 }

func (z *compressionBench) prepare(ctx context.Context) error {
	text, err := goSource(z.size())
	if err == nil {
		err = z.Add(ctx, rig.Full, rig.Full, rig.Full)
	}
	if err != nil {
		return err
	}
	z.SetFast(true)
	defer z.SetFast(false)
	source, primary := z.World.Path("source"), z.Servers[0]
	if err := os.WriteFile(source, text, 0o600); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"volume", "create", "writer", "64M", "--cache", "writethrough"}, {"volume", "import", source, "plain"}, {"volume", "import", source, "compressed"},
	} {
		if _, err := primary.Atoll(ctx, args...); err != nil {
			return err
		}
	}
	return z.restartPrimary(ctx, "writer", "plain", "compressed")
}

// restartPrimary seals the segments, empties the first server's caches, and opens volumes there.
func (z *compressionBench) restartPrimary(ctx context.Context, volumes ...string) error {
	z.SetFast(true)
	defer z.SetFast(false)
	s := z.Servers[0]
	if err := errors.Join(s.Stop(), s.Start(ctx), z.Healthy(ctx)); err != nil {
		return err
	}
	for _, name := range volumes {
		if _, err := s.Atoll(ctx, "move", name, "--to", s.Name); err != nil {
			return err
		}
	}
	return z.Idle(ctx)
}

// writes compares small durable writes alone and while another volume of their primary is compressed.
func (z *compressionBench) writes(ctx context.Context) error {
	alone, err := z.smallWrites(ctx)
	if err != nil {
		return err
	}
	if _, err := z.Servers[0].Atoll(ctx, "set", "compressed", "--compress"); err != nil {
		return err
	}
	beside, err := z.smallWrites(ctx)
	if err != nil {
		return err
	}
	progress := func(ctx context.Context) (c *atollv1.Compression, err error) {
		err = z.Servers[0].Call(ctx, func(ctx context.Context, client *api.Client) (err error) {
			c, err = compressionOf(ctx, client, "compressed")
			return err
		})
		return c, err
	}
	then, err := progress(ctx)
	if err != nil {
		return err
	}
	if then.GetWaitingBytes() < z.size()/16 {
		z.tell("the compression has ended before the writes; use fewer -seconds")
	}
	p99 := func(sorted []time.Duration) float64 { return ms(sorted[len(sorted)*99/100]) }
	z.table.add("writer beside compression", "writes/s", goal{}, float64(len(beside))/z.second.Seconds(), float64(len(alone))/z.second.Seconds())
	z.table.add("writer's rate", "of alone", goal{least: 0.9}, float64(len(beside))/float64(len(alone)))
	z.table.add("writer's p99", "ms", goal{}, p99(beside), p99(alone))
	z.table.add("writer's p99", "of alone", goal{most: 1 / 0.9}, p99(beside)/p99(alone))
	z.table.add("compressed meanwhile", "MB", goal{}, float64(then.GetPlainBytes())/megab)

	z.SetFast(true)
	defer z.SetFast(false)
	_, err = rig.Eventually(ctx, compressionWait, "the volume is compressed", func(ctx context.Context) error {
		c, err := progress(ctx)
		return errors.Join(err, unfinished(c))
	})
	return err
}

// reads compares reads of data that no cache holds.
func (z *compressionBench) reads(ctx context.Context) error {
	for range z.rounds {
		for _, row := range []struct {
			workload
			minRatio float64
		}{
			{workload{name: "4 KiB reads", pattern: "randread", blockSize: page, depth: 1}, 0.7},
			{workload{name: "1 MiB reads", pattern: "read", blockSize: piece, depth: 8, newSpace: true}, 1},
		} {
			if err := z.restartPrimary(ctx, "plain", "compressed"); err != nil {
				return err
			}
			var rates [2]float64
			for i, name := range []string{"compressed", "plain"} {
				s, err := nbdDisk(z.Servers[0].VolumeURI(name), z.size()).measure(ctx, row.workload, z.second)
				if err != nil {
					return fmt.Errorf("%s of %s: %w", row.name, name, err)
				}
				rates[i] = s.rate()
			}
			z.table.add(row.name, "1/s", goal{}, rates[0], rates[1])
			z.table.add(row.name+": rate", "of plain", goal{least: row.minRatio}, rates[0]/rates[1])
		}
	}
	return nil
}

func compressionOf(ctx context.Context, c *api.Client, name string) (*atollv1.Compression, error) {
	v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name})
	return v.GetCompression(), err
}

// unfinished returns an error while more waits for compression than the 64th part that may stay.
func unfinished(c *atollv1.Compression) error {
	if done := c.GetPlainBytes() + c.GetSkippedBytes(); done == 0 || c.GetWaitingBytes() > done/32 {
		return fmt.Errorf("%d bytes are waiting", c.GetWaitingBytes())
	}
	return nil
}

// goSource returns so many bytes of the Go installation's source files, repeated as often as necessary.
func goSource(size int64) ([]byte, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("find Go's source: %w", err)
	}
	var text []byte
	err = filepath.WalkDir(strings.TrimSpace(string(root))+"/src/", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || int64(len(text)) >= size {
			return err
		}
		file, err := os.ReadFile(path)
		text = append(text, file...)
		return err
	})
	if err != nil || len(text) == 0 {
		return nil, errors.Join(errors.New("read Go's source"), err)
	}
	return bytes.Repeat(text, int(size)/len(text)+1)[:size], nil
}
