package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	journalPath    = mountAt + "/journal"
	recordsPerFile = 32
)

// steady writes to a new ext4 until the host sends a line to the console, and then checks everything.
func (g *guest) steady() error {
	const fs, dev = "ext4", "/dev/vda"
	if err := waitFile(dev); err != nil {
		return err
	}
	if err := mkfs(fs, dev); err != nil {
		return err
	}
	if err := mount(fs, dev); err != nil {
		return err
	}
	w := &writer{seed: uint64(number(g.args["seed"]))}
	last, err := g.writeUntilTold(w)
	if err != nil {
		return err
	}
	g.say("sectors %s", attr("vda", "size"))
	if err := unix.Unmount(mountAt, 0); err != nil {
		return err
	}
	if err := g.check(fs, dev, last); err != nil {
		return err
	}
	if err := mount(fs, dev); err != nil {
		return err
	}
	return compareJournal(w.seed, last*recordsPerFile)
}

// writeUntilTold returns the number of the last file. Before each file it appends records with direct I/O and no
// sync, and tells the host when the disk has acknowledged some of them.
func (g *guest) writeUntilTold(w *writer) (last int, err error) {
	var told atomic.Bool
	go func() {
		_, _ = os.Stdin.Read(make([]byte, 1)) // An error ends the writes too, which the host notices.
		told.Store(true)
	}()
	if err := w.open(); err != nil {
		return 0, err
	}
	defer w.slots.Close()
	journal, err := os.OpenFile(journalPath, os.O_WRONLY|os.O_CREATE|unix.O_DIRECT, 0o600)
	if err != nil {
		return 0, err
	}
	defer journal.Close()
	aligned, err := unix.Mmap(-1, 0, slotBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return 0, err
	}
	for !told.Load() {
		for i := range recordsPerFile {
			copy(aligned, slot(w.seed, last*recordsPerFile+i))
			if _, err := journal.Write(aligned); err != nil {
				return 0, err
			}
			if i == recordsPerFile/4 {
				g.say("unflushed %d", last)
			}
			<-time.After(2 * time.Millisecond)
		}
		last++
		if err := w.write(last); err != nil {
			return 0, fmt.Errorf("write file %d: %w", last, err)
		}
	}
	return last, nil
}

// compareJournal reads the first n records back.
func compareJournal(seed uint64, n int) error {
	journal, err := os.Open(journalPath)
	if err != nil {
		return err
	}
	defer journal.Close()
	got := make([]byte, slotBytes)
	for i := range n {
		if _, err := io.ReadFull(journal, got); err != nil {
			return fmt.Errorf("read record %d of %d: %w", i, n, err)
		}
		if !bytes.Equal(got, slot(seed, i)) {
			return fmt.Errorf("record %d of %d is wrong", i, n)
		}
	}
	return nil
}
