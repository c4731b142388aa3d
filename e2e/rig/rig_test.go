package rig_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A busy machine only makes things slower, so the models' times are checked as lower bounds.
func TestHardwareFollowsItsModel(t *testing.T) {
	tiertest.Standard(t)
	t.Setenv("CHAOS_PROGRAM", "/bin/false") // No server runs.
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	w, err := rig.NewWorld()
	must(t, err)
	t.Run("disk", func(t *testing.T) { checkDisk(t, w) })
	t.Run("link", func(t *testing.T) { checkLink(t, w) })
}

func checkDisk(t *testing.T, w *rig.World) {
	model := rig.HardDisk()
	disk, err := rig.NewDisk(w.Path("disk"), model, 1<<30)
	must(t, err)
	f, err := os.OpenFile(w.Path("disk", "file"), os.O_CREATE|os.O_RDWR|os.O_SYNC, 0o600)
	must(t, err)
	defer f.Close()
	const writes, stall = 10, 300 * time.Millisecond
	piece := append(bytes.Repeat([]byte("repeated"), 4096), bytes.Repeat([]byte("odd"), 4096)...)
	flushes, seeks, begun := disk.Flushes.Load(), disk.Seeks.Load(), time.Now()
	disk.Stall(stall)
	for range writes {
		_, err := f.Write(piece)
		must(t, err)
	}
	flushes, seeks = disk.Flushes.Load()-flushes, disk.Seeks.Load()-seeks
	want := stall + time.Duration(flushes)*model.Flush + time.Duration(seeks)*model.Seek
	if flushes < writes || seeks < writes || time.Since(begun) < want*9/10 {
		t.Errorf("%d writes made %d flushes and %d seeks in %v, want %v", writes, flushes, seeks, time.Since(begun), want)
	}
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	before := disk.ReadBytes.Load()
	got, err := os.ReadFile(f.Name())
	must(t, err)
	if !bytes.Equal(got, bytes.Repeat(piece, writes)) || disk.ReadBytes.Load() == before {
		t.Errorf("the file did not come back from the disk, which read %d bytes", disk.ReadBytes.Load()-before)
	}
}

func checkLink(t *testing.T, w *rig.World) {
	from, err := w.AddHost("from")
	must(t, err)
	to, err := w.AddHost("to")
	must(t, err)
	must(t, errors.Join(from.Shape(100), to.Shape(100)))
	var listener net.Listener
	must(t, to.Within(func() (err error) {
		listener, err = net.Listen("tcp", to.Addr+":0")
		return err
	}))
	defer listener.Close()
	out, err := from.Dial(t.Context(), "tcp", listener.Addr().String())
	must(t, err)
	in, err := listener.Accept()
	must(t, err)
	defer in.Close()
	const size = 4 << 20
	begun := time.Now()
	go func() {
		defer out.Close()
		_, _ = out.Write(make([]byte, size)) // The reader notices a failure.
	}()
	_, err = io.CopyN(io.Discard, in, size)
	must(t, err)
	if time.Since(begun) < 300*time.Millisecond {
		t.Errorf("4 MiB crossed 100 Mbit/s in %v", time.Since(begun))
	}
	received, err := to.Received()
	must(t, err)
	checkRatio(t, "network", received, size, 1, 1.5)
}

// A world is killed while it writes to two disks.
func TestKilledWorldLeavesNoDevice(t *testing.T) {
	tiertest.Standard(t)
	if _, inside := rig.Inside(); inside {
		writeUntilKilled(t)
	}
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	if rig.Unable() != "" {
		t.Skip(rig.Unable())
	}
	ctx, kill := context.WithCancel(t.Context())
	defer kill()
	reader, writer := io.Pipe()
	var world errgroup.Group
	world.Go(func() error {
		defer writer.Close()
		_, err := rig.Enter(ctx, "", t.TempDir(), writer, "-test.run=^"+t.Name()+"$")
		return err
	})
	// The kernel changes a device's sequence number when it detaches the device.
	attached := map[string]string{}
	for lines := bufio.NewScanner(reader); lines.Scan(); {
		sequence, err := os.ReadFile(lines.Text())
		if err != nil {
			t.Error(err)
		}
		attached[lines.Text()] = string(sequence)
		if len(attached) == 2 {
			kill()
		}
	}
	must(t, world.Wait())
	if len(attached) != 2 {
		t.Fatalf("the world had the devices %v", attached)
	}
	for path, before := range attached {
		_, err := rig.Eventually(t.Context(), time.Minute, "the device is detached", func(context.Context) error {
			now, err := os.ReadFile(path)
			if string(now) == before {
				return fmt.Errorf("%s is still %s", path, now)
			}
			return err
		})
		must(t, err)
	}
}

// writeUntilKilled prints where the sequence numbers of its two devices are.
func writeUntilKilled(t *testing.T) {
	w, err := rig.NewWorld()
	must(t, err)
	for _, name := range []string{"a", "b"} {
		_, err := rig.NewDisk(w.Path(name), rig.HardDisk(), 1<<30)
		must(t, err)
		f, err := os.Create(w.Path(name, "file"))
		must(t, err)
		go func() {
			for err == nil {
				_, err = f.WriteAt(make([]byte, 8<<20), 0)
				err = errors.Join(err, f.Sync())
			}
		}()
		var stat unix.Stat_t
		must(t, unix.Stat(f.Name(), &stat))
		fmt.Printf("/sys/dev/block/%d:%d/diskseq\n", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	}
	select {}
}
