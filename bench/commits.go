package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// The archive has so many directories, each with so many files of two pages.
	archiveDirs, archiveDirFiles = 15, 20
	// nobody runs PostgreSQL, which refuses root.
	nobody = 65534
)

// commitsBench has three servers on modelled SSDs. The first is the primary of both file systems.
type commitsBench struct {
	*versionsBench
	rig.Cluster
	cleanups
	databases           string  // This is the only mount of its file system.
	ext4                string  // This directory is on the first server's disk.
	atPrimary, atRemote string  // The first and the second server mount the other file system here.
	archive             string  // archive is the path of a tar file.
	loneEntries         float64 // This is the rate of the last lone untar.
}

// committer makes commits in a directory, one at a time, and returns their number and how long they took.
type committer func(ctx context.Context, dir string) (commits float64, took time.Duration, err error)

// commits measures work on mounts that waits for the disks: commits of databases beside ext4, and untar beside other writers.
func (b *versionsBench) commits(ctx context.Context, w *rig.World) (err error) {
	if err := installed("sqlite3", "tar"); err != nil {
		return err
	}
	c := &commitsBench{versionsBench: b, Cluster: rig.Cluster{World: w, Mbits: cmp.Or(b.mbits, 1000), Model: rig.SSD()}}
	defer c.cleanups.run(&err)
	if err := c.prepare(ctx); err != nil {
		return err
	}
	trials := []trial{c.commitTrial(ctx, "SQLite", c.sqlite)}
	if err := c.startPostgres(ctx); errors.Is(err, errSkipped) {
		fmt.Printf("PostgreSQL is %v\n", err)
	} else if err != nil {
		return err
	} else {
		trials = append(trials, c.commitTrial(ctx, "PostgreSQL", c.pgbench))
	}
	c.SetFast(false)
	return b.interleave(ctx, &c.Cluster, append(trials, c.untarTrials(ctx)...))
}

// prepare leaves the disks' delays off.
func (c *commitsBench) prepare(ctx context.Context) (err error) {
	if err := c.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	c.SetFast(true)
	first := c.Servers[0]
	for _, name := range []string{"databases", "trees"} {
		if _, err := first.Atoll(ctx, "fs", "create", name); err != nil {
			return err
		}
	}
	if c.databases, err = mountOn(ctx, first, "databases"); err != nil {
		return err
	}
	if c.atPrimary, err = mountOn(ctx, first, "trees"); err != nil {
		return err
	}
	if c.atRemote, err = mountOn(ctx, c.Servers[1], "trees"); err != nil {
		return err
	}
	c.ext4, c.archive = first.OnDisk("ext4"), c.World.Path("tree.tar")
	return errors.Join(os.Mkdir(c.ext4, 0o755), writeArchive(c.archive))
}

// commitTrial compares a database's rate on the mount with that on ext4, and counts the mount's batches.
func (c *commitsBench) commitTrial(ctx context.Context, name string, commit committer) trial {
	counts := func() (batches, syncs float64, err error) {
		batches, first := c.Servers[0].Metric(ctx, "atoll_append_batches_total")
		syncs, second := c.Servers[0].Metric(ctx, `atoll_files_ops_total{name="databases",op="fsync"}`)
		return batches, syncs, errors.Join(first, second)
	}
	return trial{name + " on a mount", "of ext4", goal{least: 0.7}, func() (float64, error) {
		local, localTook, err := commit(ctx, c.ext4)
		if err != nil {
			return 0, err
		}
		batchesBefore, syncsBefore, first := counts()
		commits, took, err := commit(ctx, c.databases)
		batches, syncs, last := counts()
		if err := errors.Join(first, err, last); err != nil {
			return 0, err
		}
		rate, localRate := commits/took.Seconds(), local/localTook.Seconds()
		c.table.add(name+", beside ext4", "commits/s", goal{}, rate, localRate)
		c.table.add(name+": fsyncs", "per commit", goal{}, (syncs-syncsBefore)/commits)
		c.table.add(name+": batches", "per fsync", goal{most: 1.25}, (batches-batchesBefore)/(syncs-syncsBefore))
		return rate / localRate, nil
	}}
}

func (c *commitsBench) sqlite(ctx context.Context, dir string) (float64, time.Duration, error) {
	commits := max(int(120*c.second.Seconds()), 1)
	cmd := exec.CommandContext(ctx, "sqlite3", "-bail", filepath.Join(dir, "sqlite.db"))
	cmd.Stdin = strings.NewReader("pragma journal_mode=wal; pragma synchronous=full; create table if not exists t(v);\n" +
		strings.Repeat("insert into t values(randomblob(100));\n", commits))
	begun := time.Now()
	_, err := capture(cmd)
	return float64(commits), time.Since(begun), err
}

// postgresCommand prepares one of PostgreSQL's programs for the server whose data are in dir. Debian keeps some outside PATH.
func (c *commitsBench) postgresCommand(ctx context.Context, dir, name string, args ...string) *exec.Cmd {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name); len(found) > 0 { // The pattern is valid.
		name = found[len(found)-1]
	}
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	cmd.Env = []string{"PGDATA=" + filepath.Join(dir, "postgres"), "PGHOST=" + c.socketDir(dir), "PGDATABASE=postgres"}
	return cmd
}

func (c *commitsBench) socketDir(dir string) string { return c.World.Path("pg-" + filepath.Base(dir)) }

// startPostgres starts a server on the mount and one on ext4, with default settings, and fills pgbench's tables.
func (c *commitsBench) startPostgres(ctx context.Context) error {
	for _, name := range []string{"initdb", "postgres", "pgbench"} {
		if err := installed(c.postgresCommand(ctx, "", name).Path); err != nil {
			return err
		}
	}
	for _, dir := range []string{c.databases, c.ext4} {
		for above := dir; strings.HasPrefix(above, c.World.Path("")); above = filepath.Dir(above) {
			if err := os.Chmod(above, 0o711); err != nil {
				return err
			}
		}
		for _, own := range []string{filepath.Join(dir, "postgres"), c.socketDir(dir)} {
			if err := errors.Join(os.Mkdir(own, 0o700), os.Chown(own, nobody, nobody)); err != nil {
				return err
			}
		}
		if _, err := capture(c.postgresCommand(ctx, dir, "initdb", "--no-sync", "--auth=peer")); err != nil {
			return err
		}
		if _, err := c.daemon(c.postgresCommand(ctx, dir, "postgres", "-k", c.socketDir(dir), "-h", "")); err != nil {
			return err
		}
		err := untilOK(ctx, time.Minute, func(ctx context.Context) error {
			_, err := capture(c.postgresCommand(ctx, dir, "pgbench", "--initialize", "--quiet"))
			return err
		})
		if err != nil {
			return err
		}
	}
	_, err := capture(exec.CommandContext(ctx, "sync", "--file-system", c.ext4))
	return err
}

func (c *commitsBench) pgbench(ctx context.Context, dir string) (float64, time.Duration, error) {
	commits := max(int(120*c.second.Seconds()), 1)
	out, err := capture(c.postgresCommand(ctx, dir, "pgbench", "--no-vacuum", "--transactions", fmt.Sprint(commits)))
	if err != nil {
		return 0, 0, err
	}
	var rate float64
	_, result, _ := strings.Cut(string(out), "tps = ")
	if _, err := fmt.Sscan(result, &rate); err != nil {
		return 0, 0, fmt.Errorf("read the rate in pgbench's output %q: %w", out, err)
	}
	return float64(commits), time.Duration(float64(commits) / rate * float64(time.Second)), nil
}

func writeArchive(path string) error {
	var archive bytes.Buffer
	w, data := tar.NewWriter(&archive), bytes.Repeat([]byte{1}, 2*page)
	var err error
	for d := range archiveDirs {
		err = errors.Join(err, w.WriteHeader(&tar.Header{Name: fmt.Sprint(d, "/"), Typeflag: tar.TypeDir, Mode: 0o755}))
		for f := range archiveDirFiles {
			header := w.WriteHeader(&tar.Header{Name: fmt.Sprint(d, "/", f), Mode: 0o644, Size: int64(len(data))})
			_, body := w.Write(data)
			err = errors.Join(err, header, body)
		}
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return os.WriteFile(path, archive.Bytes(), 0o600)
}

func (c *commitsBench) untarTrials(ctx context.Context) []trial {
	ofLone := func(what string, g goal, work func() (float64, error)) trial {
		return trial{what, "of alone", g, func() (float64, error) {
			if c.loneEntries == 0 {
				return 0, errors.New("-figures must also choose untar alone")
			}
			rate, err := work()
			return rate / c.loneEntries, err
		}}
	}
	return []trial{
		{"untar alone", "entries/s", goal{}, func() (_ float64, err error) {
			c.loneEntries, err = c.untar(ctx, c.atPrimary)
			return c.loneEntries, err
		}},
		ofLone("untar at another server", goal{}, func() (float64, error) { return c.untar(ctx, c.atRemote) }),
		ofLone("untar beside a writer", goal{least: 0.7}, func() (float64, error) { return c.untarBesideWriter(ctx) }),
		ofLone("two untars together", goal{least: 0.7}, func() (float64, error) { return c.twoUntars(ctx) }),
	}
}

// twoUntars also counts the batches for an entry.
func (c *commitsBench) twoUntars(ctx context.Context) (float64, error) {
	before, first := c.Servers[0].Metric(ctx, "atoll_append_batches_total")
	begun := time.Now()
	rate, err := c.untar(ctx, c.atPrimary, c.atRemote)
	entries := rate * time.Since(begun).Seconds()
	after, last := c.Servers[0].Metric(ctx, "atoll_append_batches_total")
	c.table.add("two untars together: batches", "per entry", goal{}, (after-before)/entries)
	return rate, errors.Join(first, err, last)
}

// untar has each mount unpack the archive into new directories for a time, and returns the entries per second of all.
func (c *commitsBench) untar(ctx context.Context, mounts ...string) (float64, error) {
	var g errgroup.Group
	begun, archives := time.Now(), make([]float64, len(mounts))
	for i, mount := range mounts {
		g.Go(func() error {
			top, err := os.MkdirTemp(mount, "untar")
			for ; err == nil && time.Since(begun) < c.second; archives[i]++ {
				dir := filepath.Join(top, fmt.Sprint(archives[i]))
				if err = os.Mkdir(dir, 0o700); err == nil {
					_, err = capture(exec.CommandContext(ctx, "tar", "-xf", c.archive, "-C", dir))
				}
			}
			return err
		})
	}
	err, entries := g.Wait(), 0.0
	for _, n := range archives {
		entries += n * archiveDirs * (archiveDirFiles + 1)
	}
	return entries / time.Since(begun).Seconds(), err
}

// untarBesideWriter has the other mount create a file once a second meanwhile.
func (c *commitsBench) untarBesideWriter(ctx context.Context) (float64, error) {
	dir, err := os.MkdirTemp(c.atRemote, "writer")
	if err != nil {
		return 0, err
	}
	writing, stop := context.WithCancel(ctx)
	var g errgroup.Group
	g.Go(func() error {
		for n := 0; ; n++ {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(n)), []byte{1}, 0o600); err != nil {
				return err
			}
			if retry.Sleep(writing, time.Second) != nil {
				return nil
			}
		}
	})
	rate, err := c.untar(ctx, c.atPrimary)
	stop()
	return rate, errors.Join(err, g.Wait())
}
