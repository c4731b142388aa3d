package cluster

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A file system's registers are files. Those with even numbers are overwritten in place, and the others are replaced
// by a rename. A file that is absent or empty has the value 0.

const fileCount = 4

func inPlace(key int) bool { return key%2 == 0 }

// fileSize returns the length of a file's values. A write in place is atomic within a page.
func fileSize(key int) func(value int64) int {
	if inPlace(key) {
		return func(int64) int { return pageSize >> key }
	}
	return itemSize
}

// cacheLife is longer than a kernel may cache anything.
const cacheLife = 2 * time.Second

// fileWrite identifies the writes of a value. Only those of the value 0 can be several.
type fileWrite struct {
	medium string
	key    int
	value  int64
}

// withFile runs a program on the mount. Programs on one mount take turns at a file, as the manual advises.
// A program that waits for its server cannot be killed, so it goes on when ctx has ended.
func (p *mountPoint) withFile(ctx context.Context, key int, program func(*kernel) error) error {
	done := make(chan error, 1)
	go func() {
		p.turns[key].Lock()
		defer p.turns[key].Unlock()
		done <- p.kernel.run(program)
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// read opens the file again each time. If it sees a write that has not succeeded, a crash may take that back and other
// mounts need not show it yet. So it syncs, and waits for their caches.
func (p *mountPoint) read(ctx context.Context, key, _ int) ([]int64, error) {
	values, unconfirmed := []int64{0}, false
	err := p.withFile(ctx, key, func(k *kernel) error {
		sync := k.syncDirectory
		f, err := k.top().open(strconv.Itoa(key), false)
		if err == nil {
			defer f.close()
			sync = f.sync
			values[0], err = readValue(f, key)
		}
		if err != nil && err != unix.ENOENT {
			return err
		}
		unconfirmed = k.w.unconfirmed[fileWrite{p.name, key, values[0]}] > 0
		if unconfirmed && !k.w.allDurable { // A sync fails on full disks.
			return sync()
		}
		return nil
	})
	if err == nil && unconfirmed {
		time.Sleep(cacheLife)
	}
	p.at.w.logf("%v reads %d from file %d: %v", p, values[0], key, err)
	return values, err
}

func readValue(f *openFile, key int) (int64, error) {
	data, err := f.read()
	if len(data) == 0 {
		return 0, err
	}
	return decode(key, data, fileSize(key)), nil
}

func (p *mountPoint) write(ctx context.Context, key, _ int, value int64) error {
	w, id := p.at.w, fileWrite{p.name, key, value}
	w.logf("%v begins to write %d to file %d", p, value, key)
	w.unconfirmed[id]++
	err := p.withFile(ctx, key, func(k *kernel) error { return writeValue(k, key, value) })
	if err == nil {
		w.unconfirmed[id]--
	}
	return err
}

func writeValue(k *kernel, key int, value int64) (err error) {
	name, data := strconv.Itoa(key), encode(key, value, fileSize(key)(value))
	switch {
	case value == 0:
		err = k.top().unlink(name)
		if err == unix.ENOENT {
			err = nil
		}
	case inPlace(key):
		return writeFile(k, name, data)
	default:
		err = replaceFile(k, fmt.Sprint("new", value), name, data)
	}
	if err != nil {
		return err
	}
	k.dawdle()
	return k.syncDirectory()
}

// replaceFile uses a temporary file that no other client touches. If that is missing, a request was lost or applied twice.
func replaceFile(k *kernel, temporary, name string, data []byte) error {
	err := writeFile(k, temporary, data)
	if err == nil {
		err = k.top().rename(temporary, name)
	}
	if err == unix.ENOENT || err == unix.ESTALE {
		k.w.failf("a mount has lost its new file %s: %v", temporary, err)
	}
	return err
}

func writeFile(k *kernel, name string, data []byte) error {
	f, err := k.top().open(name, true)
	if err != nil {
		return err
	}
	defer f.close()
	if err := f.write(data); err != nil {
		return err
	}
	k.dawdle()
	return f.sync()
}

// dawdle sometimes delays a sync, so that a crash finds changes that only the mount's journal has.
func (k *kernel) dawdle() {
	if k.w.oneIn(3) {
		time.Sleep(k.w.between(100*time.Millisecond, time.Second))
	}
}
