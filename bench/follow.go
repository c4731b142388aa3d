package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// followedPages is the size of the volumes that follow their clients.
const followedPages = 4096

// followClient connects to a medium at a server, and returns one step of its work.
type followClient func(ctx context.Context, s *cluster, name string, undo *cleanups) (step func() error, err error)

// followScenario measures how soon a medium moves to its only client's server. It then compares that
// connection with one to a twin medium, which has been at that server from the start.
func followScenario(kind string, connect followClient) scenario {
	return scenario{"follow " + kind, func(b *versionsBench, ctx context.Context) (err error) {
		var undo cleanups
		defer undo.run(&err)
		d, err := b.deploy(ctx, layout{bin: b.bin, servers: 3, redis: true, args: []string{"--follow-after", "10s"}})
		if err != nil {
			return err
		}
		undo.add(d.remove)
		var steps [2]func() error
		for i, name := range []string{"followed", "twin"} {
			if err := d.openNew(ctx, kind, name, i); err != nil {
				return err
			}
			if steps[i], err = connect(ctx, d.servers[1], name, &undo); err != nil {
				return err
			}
		}
		took, err := awaitFollow(ctx, d.servers[1], steps[0])
		if err != nil {
			return err
		}
		b.table.add("until the primary has followed", "s", goal{most: 15}, took.Seconds())
		return b.compareSteps(ctx, steps)
	}}
}

// openNew creates a medium and opens it at a server. A move would hold it there.
func (d *deployment) openNew(ctx context.Context, kind, name string, server int) error {
	volumes, request := d.servers[server].client.Volumes, &atollv1.CreateVolumeRequest{Name: name, Kind: kind, Replicas: 3}
	if kind == "volume" {
		request.SizeBytes, request.Cache = followedPages*page, "writethrough"
	}
	if _, err := volumes.CreateVolume(ctx, request); err != nil {
		return err
	}
	v, err := volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name, Open: true})
	if err == nil && v.Server != serverName(server) {
		err = fmt.Errorf("%s has opened at %s, not at %s", name, v.Server, serverName(server))
	}
	return err
}

// awaitFollow works until the second server is the primary, and returns how long that took.
func awaitFollow(ctx context.Context, s *cluster, step func() error) (time.Duration, error) {
	for start := time.Now(); time.Since(start) < time.Minute; {
		if _, err := stepRate(ctx, step, 200*time.Millisecond); err != nil {
			return 0, err
		}
		if v, err := s.client.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "followed"}); err == nil && v.Server == serverName(1) {
			return time.Since(start), nil
		}
	}
	return 0, errors.New("the primary has not followed within a minute")
}

// compareSteps measures two clients in turns. The first round only warms them up.
func (b *versionsBench) compareSteps(ctx context.Context, steps [2]func() error) (err error) {
	for round := range b.rounds + 1 {
		var rates [2]float64
		for _, i := range []int{round % 2, 1 - round%2} {
			if rates[i], err = stepRate(ctx, steps[i], b.second); err != nil {
				return err
			}
		}
		if round > 0 {
			b.table.add("steps (beside: the twin)", "k/s", goal{}, rates[0]/1e3, rates[1]/1e3)
			b.table.add("rate, of the twin", "×", goal{least: 0.95}, rates[0]/rates[1])
		}
	}
	return nil
}

func stepRate(ctx context.Context, step func() error, during time.Duration) (perSecond float64, err error) {
	start, n := time.Now(), 0
	for ; err == nil && time.Since(start) < during; n++ {
		err = errors.Join(step(), ctx.Err())
	}
	return float64(n) / time.Since(start).Seconds(), err
}

// volumeSteps write a random page and read it.
func volumeSteps(ctx context.Context, s *cluster, name string, undo *cleanups) (func() error, error) {
	c, err := s.open(ctx, name)
	if err != nil {
		return nil, err
	}
	undo.add(c.Close)
	p := slices.Repeat([]byte{1}, page)
	return func() error {
		off := rand.Int64N(followedPages) * page
		return errors.Join(c.WriteAt(ctx, p, off, false), c.ReadAt(ctx, p, off))
	}, nil
}

// databaseSteps set a key and get it.
func databaseSteps(ctx context.Context, s *cluster, name string, undo *cleanups) (func() error, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", s.redisPort()))
	if err != nil {
		return nil, err
	}
	undo.add(conn.Close)
	replies := bufio.NewReader(conn)
	call := func(words ...any) error { return redisCalls(conn, replies, [][]any{words}) }
	return func() error {
		key := fmt.Sprint(rand.IntN(1000))
		return errors.Join(call("SET", key, fmt.Sprint(rand.Int())), call("GET", key))
	}, call("SELECT", name)
}

// mountSteps write a small file, read it and remove it.
func mountSteps(ctx context.Context, s *cluster, name string, undo *cleanups) (func() error, error) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		return nil, fmt.Errorf("%w: it needs root and /dev/fuse", errSkipped)
	}
	dir := s.dir + "-" + name
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	undo.add(func() error { return unix.Unmount(dir, unix.MNT_DETACH) })
	path, data := filepath.Join(dir, "file"), slices.Repeat([]byte{1}, page)
	return func() error {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			return err
		}
		_, err := os.ReadFile(path)
		return errors.Join(err, os.Remove(path))
	}, s.run(ctx, "mount", name, dir)
}
