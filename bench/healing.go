package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

// sixNodes is a cluster of six nodes on one disk, the last of which is a server of
// its own that can be killed.
type sixNodes struct {
	*cluster
	sixth *exec.Cmd
	dir   string // of the sixth
}

// sixNodes starts a cluster of six nodes.
func (b *versionsBench) sixNodes(ctx context.Context, name string, args ...string) (*sixNodes, error) {
	dir := filepath.Join(b.dir, name)
	args = append([]string{"--memory", "128M"}, args...)
	for i := range 5 {
		args = append(args, "--disk", filepath.Join(dir, "disks", strconv.Itoa(i+1)))
	}
	c, err := b.cluster(ctx, name, args...)
	if err != nil {
		return nil, err
	}
	s := &sixNodes{cluster: c, dir: dir + "-sixth"}
	if err := s.join(ctx); err != nil {
		return nil, errors.Join(err, s.remove())
	}
	return s, nil
}

func (s *sixNodes) join(ctx context.Context) error {
	token, err := s.client.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{})
	if err != nil {
		return fmt.Errorf("make a token: %w", err)
	}
	port, err := freePorts()
	if err != nil {
		return err
	}
	s.sixth = exec.Command(s.bin, "server", "--data", s.dir, "--disk", filepath.Join(s.dir, "disk"), "--roles", "node", "--nbd", "none",
		"--log-level", "error", "--listen", "127.0.0.1:"+strconv.Itoa(port), "--join", "127.0.0.1:"+strconv.Itoa(s.port), "--token", token.Token)
	s.sixth.Stderr = os.Stderr
	if err := s.sixth.Start(); err != nil {
		return fmt.Errorf("start the sixth node: %w", err)
	}
	return s.until(ctx, "six nodes", func() (bool, error) {
		r, err := s.client.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		return err == nil && r.NodesUp == 6, err
	})
}

// until waits for a condition, two minutes at most.
func (s *sixNodes) until(ctx context.Context, what string, ok func() (bool, error)) error {
	for start := time.Now(); time.Since(start) < 2*time.Minute; {
		is, err := ok()
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		if is {
			return nil
		}
		if err := retry.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: not within two minutes", what)
}

// kill ends the sixth node as a crash of its machine would.
func (s *sixNodes) kill() error {
	if s.sixth == nil {
		return nil
	}
	cmd := s.sixth
	s.sixth = nil
	if err := cmd.Process.Kill(); err != nil {
		return fmt.Errorf("kill the sixth node: %w", err)
	}
	_ = cmd.Wait()
	return nil
}

func (s *sixNodes) remove() error {
	return errors.Join(s.kill(), s.cluster.remove(), os.RemoveAll(s.dir))
}

// metric returns a metric of the first server.
func (s *sixNodes) metric(ctx context.Context, name string) (float64, error) {
	return s.gauge(ctx, name)
}

// bare measures the disk alone: what a second copies, and what it writes anew.
func (b *versionsBench) bare(ctx context.Context, size int64) (copies, writes float64, err error) {
	e := spread(size, size)
	raw, err := openFile(filepath.Join(b.dir, "raw"), false)
	if err != nil {
		return 0, 0, err
	}
	defer os.Remove(filepath.Join(b.dir, "raw"))
	defer raw.Close()
	fills, err := timed(func() error { return fill(ctx, raw, e, 8) })
	if err != nil {
		return 0, 0, err
	}
	out := filepath.Join(b.dir, "out")
	defer os.Remove(out)
	copied, err := timed(func() error { return copyFile(ctx, raw, out, e) })
	return float64(size) / copied, float64(size) / fills, err
}

// repair measures how fast the copies of a dead node are made anew, and what users
// feel of it.
func (b *versionsBench) repair(ctx context.Context) error {
	for range b.rounds {
		if err := b.repairOnce(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (b *versionsBench) repairOnce(ctx context.Context) (err error) {
	s, err := b.sixNodes(ctx, "repair", "--repair-after", "1s")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.remove()) }()
	size := 8 * gib / b.scale // a sixth of three copies: 4 GiB on each node
	e := spread(size, size)
	vol, err := s.create(ctx, "disk", size, "writethrough")
	if err != nil {
		return err
	}
	defer vol.Close()
	if err := fill(ctx, vol, e, 8); err != nil {
		return err
	}
	copies, _, err := b.bare(ctx, size/2)
	if err != nil {
		return err
	}
	if err := s.kill(); err != nil {
		return err
	}
	bytes, took, err := s.repaired(ctx)
	if err != nil {
		return err
	}
	b.table.add("repair of a dead node (beside: bare copy)", "MB/s", goal{}, bytes/took/megab, copies/megab)
	b.table.add("repair of a dead node: of the bare copy", "×", goal{least: 0.6}, bytes/took/copies)
	b.table.add("copied for that", "GiB", goal{}, bytes/float64(gib))
	return b.felt(ctx, s, vol, e)
}

// repaired waits until nothing is to be repaired any more, and returns what was
// copied and in how many seconds.
func (s *sixNodes) repaired(ctx context.Context) (bytes, took float64, err error) {
	var first, last time.Time
	err = s.until(ctx, "repaired", func() (bool, error) {
		n, err := s.metric(ctx, "atoll_heal_bytes_total")
		if err != nil {
			return false, err
		}
		if now := time.Now(); n > bytes {
			if first.IsZero() {
				first = now.Add(-100 * time.Millisecond) // the first copies were under way
			}
			bytes, last = n, now
		}
		r, err := s.client.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		return err == nil && bytes > 0 && r.Repair == nil, err
	})
	return bytes, last.Sub(first).Seconds(), err
}

// felt measures the latency of random writes before a node is drained and
// meanwhile: the same work as repair.
func (b *versionsBench) felt(ctx context.Context, s *sixNodes, vol disk, e extent) error {
	l := startLoad(ctx, vol, e, 1)
	begun := time.Now()
	err := retry.Sleep(ctx, max(b.second, 3*time.Second))
	calm := time.Now()
	before, merr := s.metric(ctx, "atoll_heal_bytes_total")
	if err = errors.Join(err, merr); err == nil {
		err = s.run(ctx, "node", "drain", "5", "--wait")
	}
	end := time.Now()
	after, merr := s.metric(ctx, "atoll_heal_bytes_total")
	_, lerr := l.stop()
	if err = errors.Join(err, merr, lerr); err != nil {
		return err
	}
	with, without := l.p99(calm, end), l.p99(begun, calm)
	b.table.add("4K write QD1, 99th percentile during repair (beside: before)", "µs", goal{}, float64(with.Microseconds()), float64(without.Microseconds()))
	b.table.add("4K write QD1, 99th percentile during repair: of before", "×", goal{most: 2}, float64(with)/float64(without))
	b.table.add("repair beside users", "MB/s", goal{}, (after-before)/end.Sub(calm).Seconds()/megab)
	return nil
}

// p99 returns the 99th percentile of the writes that began between two moments.
func (l *load) p99(from, to time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []time.Duration
	for _, w := range l.writes {
		if !w.at.Before(from) && w.at.Before(to) {
			all = append(all, w.took)
		}
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[len(all)*99/100]
}

// coding measures encoding, and reads of coded segments with all nodes and without
// one, beside a replicated volume.
func (b *versionsBench) coding(ctx context.Context) error {
	for range b.rounds {
		if err := b.codingOnce(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (b *versionsBench) codingOnce(ctx context.Context) (err error) {
	size := 4 * gib / b.scale
	// Smaller disks have smaller segments, so that there are several also of little.
	s, err := b.sixNodes(ctx, "coding", "--repair-after", "1h", "--disk-limit", strconv.FormatInt(4*size, 10)+"B")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.remove()) }()
	e := spread(size, size)
	copies, writes, err := b.bare(ctx, size)
	if err != nil {
		return err
	}
	plain, err := s.create(ctx, "plain", size, "")
	if err != nil {
		return err
	}
	defer plain.Close()
	if err := fill(ctx, plain, e, 8); err != nil {
		return err
	}
	cold, err := s.create(ctx, "cold", size, "")
	if err != nil {
		return err
	}
	defer cold.Close()
	if err := fill(ctx, cold, e, 8); err != nil {
		return err
	}
	if _, err := s.client.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "cold", Redundancy: "ec=4+2"}); err != nil {
		return fmt.Errorf("code the volume: %w", err)
	}
	// The rate is that from the first coded segment to the one with which nearly all
	// is encoded: when the last one comes is a matter of when the volume rests.
	var first, last time.Time
	var before, rated, coded int64
	err = s.until(ctx, "encoded", func() (bool, error) {
		r, err := s.client.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "cold", Open: true})
		if err != nil {
			return false, err
		}
		if now := r.GetCodedBytes(); now > coded {
			if coded = now; before == 0 {
				before, first = coded, time.Now()
			}
			if coded < size/10*9 {
				rated, last = coded, time.Now()
			}
		}
		return coded >= size/100*98, nil
	})
	if err != nil {
		return fmt.Errorf("%w: %d of %d bytes", err, coded, size)
	}
	if rated <= before {
		return errors.New("only one coded segment: the volume is too small to tell a rate")
	}
	rate := float64(rated-before) / last.Sub(first).Seconds()
	bare := float64(size)/copies + float64(size)/2/writes // as much read and written
	b.table.add("encode 4+2 (beside: bare, as much read and written)", "MB/s", goal{}, rate/megab, float64(size)/bare/megab)
	b.table.add("encode 4+2: of the bare disk", "×", goal{least: 0.6}, rate*bare/float64(size))
	return b.codedReads(ctx, s, plain, cold, e)
}

func (b *versionsBench) codedReads(ctx context.Context, s *sixNodes, plain, cold disk, e extent) error {
	read := func(d disk) (float64, error) {
		took, err := timed(func() error { return readAll(ctx, d, e, 8) })
		return float64(e.count*piece) / took / megab, err
	}
	replicated, err := read(plain)
	if err != nil {
		return err
	}
	healthy, err := read(cold)
	if err != nil {
		return err
	}
	r, err := s.client.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "cold", Open: true})
	if err != nil {
		return fmt.Errorf("look at the volume: %w", err)
	}
	if err := s.kill(); err != nil {
		return err
	}
	if err := retry.Sleep(ctx, 5*time.Second); err != nil { // its lease ends
		return err
	}
	degraded, err := read(cold)
	if err != nil {
		return err
	}
	b.table.add("1M reads in order of coded segments (beside: replicated)", "MB/s", goal{}, healthy, replicated)
	b.table.add("reads of coded segments: of replicated", "×", goal{least: 0.8}, healthy/replicated)
	b.table.add("reads without one node (beside: with all)", "MB/s", goal{}, degraded, healthy)
	b.table.add("reads without one node: of healthy", "×", goal{least: 0.5}, degraded/healthy)
	b.table.add("stored for each byte, 4+2", "×", goal{most: 1.545}, float64(r.GetRawBytes())/float64(e.count*piece))
	return nil
}
