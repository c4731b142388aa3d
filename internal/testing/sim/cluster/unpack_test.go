package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// An archive's file passes through these steps, as with tar.
const (
	created = iota + 1
	written
	hasMode
	hasTime
)

const (
	unpackedMode = 0o604
	unpackedTime = 1_000_000_000
)

// archive is a directory that one mount fills while another uses it. Each must see what the other has been told is done.
type archive struct {
	w        *world
	dir      string
	steps    []int // steps has the last completed step of each file.
	intruded int   // The other mount has created so many files.
	ended    bool
}

// unpack runs an archive's mounts while the primary is killed or the unpacking mount is cut off. Nothing is synced,
// so the mounts' journals and write leases must preserve it.
func (w *world) unpack() {
	w.logf("episode: unpacking")
	if len(w.gateways()) < 2 {
		return
	}
	var m *medium
	w.within(requestLimit, "create a medium", func() (err error) {
		m, err = w.createMediumOf(fileSystem)
		return err
	})
	writer := pick(w, w.gateways()...)
	others := filter(w.gateways(), func(g *machine) bool { return g != writer })
	primary, reader := pick(w, others...), pick(w, others...)
	points := []*mountPoint{writer.newMountPoint(m.name), reader.newMountPoint(m.name)}
	for _, p := range points {
		p.clients++
		defer p.Close()
		w.within(w.plan.recovery, "a mount", func() error { return p.mount(w.ctx) })
	}
	if _, err := call(w, w.api().Volumes.MoveVolume, &atollv1.MoveVolumeRequest{Name: m.name, To: primary.name, Force: true}); err != nil {
		return
	}
	time.Sleep(cacheLife)
	defer w.expectMountsToLast([]*medium{m})()
	limit := w.plan.recovery + 2*time.Minute
	defer time.AfterFunc(limit, func() { w.failf("an archive is not unpacked within %v", limit) }).Stop()
	a := &archive{w: w, dir: "archive", steps: make([]int, 4+w.rng.IntN(40))}
	w.must("mkdir", points[0].kernel.run(func(k *kernel) error { return k.top().mkdir(a.dir) }))
	var wg sync.WaitGroup
	for i, program := range []func(directory) error{a.fill, a.watch} {
		wg.Go(func() {
			w.must(fmt.Sprint("the archive on ", points[i]), points[i].kernel.run(func(k *kernel) error { return k.top().within(a.dir, program) }))
		})
	}
	for target := w.rng.IntN(len(a.steps)); a.steps[target] < written; {
		time.Sleep(time.Millisecond)
	}
	if primary != reader && w.oneIn(2) {
		w.inject(pick(w, killFault, powerFault, restartFault), primary, w.between(100*time.Millisecond, 20*time.Second))
	} else {
		heal := writer.unplug()
		time.Sleep(w.between(10*time.Millisecond, 5*time.Second))
		heal()
	}
	wg.Wait()
	w.covered("unpacking")
}

func (a *archive) content(file int) []byte { return encode(file, 1, stampSize*(1+file)) }

// fill unpacks the files, and looks for those of the other mount in between.
func (a *archive) fill(d directory) error {
	defer func() { a.ended = true }()
	for i := range a.steps {
		if err := a.create(d, i); err != nil {
			return fmt.Errorf("file %d after step %d: %w", i, a.steps[i], err)
		}
		if n := a.intruded; n > 0 {
			if _, err := d.stat(fmt.Sprint("other", n)); err != nil {
				return fmt.Errorf("file %d of the other mount: %w", n, err)
			}
		}
	}
	return nil
}

func (a *archive) create(d directory, file int) error {
	f, err := d.open(strconv.Itoa(file), true)
	if err != nil {
		return err
	}
	defer f.close()
	a.steps[file] = created
	for _, step := range []func() error{
		func() error { return f.write(a.content(file)) },
		func() error { return f.change(gofuse.SetAttrInCommon{Valid: gofuse.FATTR_MODE, Mode: unpackedMode}) },
		func() error { return f.change(gofuse.SetAttrInCommon{Valid: gofuse.FATTR_MTIME, Mtime: unpackedTime}) },
	} {

		if err := step(); err != nil {
			return err
		}
		a.steps[file]++
		a.w.logf("step %d of file %d is done", a.steps[file], file)
		if a.w.oneIn(4) {
			time.Sleep(a.w.between(time.Millisecond, 200*time.Millisecond))
		}
	}
	return nil
}

// watch checks the files until they are complete, and sometimes adds one of its own.
func (a *archive) watch(d directory) error {
	for last := false; !last; {
		time.Sleep(a.w.between(time.Millisecond, 100*time.Millisecond))
		last = a.ended
		if err := a.check(d, last || a.w.oneIn(2)); err != nil {
			return err
		}
		if a.w.oneIn(8) {
			f, err := d.open(fmt.Sprint("other", a.intruded+1), true)
			if err != nil {
				return err
			}
			f.close()
			a.intruded++
		}
	}
	return nil
}

// check looks at the newest file, or lists the directory and looks at all.
func (a *archive) check(d directory, all bool) error {
	count := len(filter(a.steps, func(step int) bool { return step >= created }))
	first := max(count-1, 0)
	if all {
		names, err := d.list()
		if err != nil {
			return err
		}
		for file := range count {
			if !slices.Contains(names, strconv.Itoa(file)) {
				return fmt.Errorf("file %d is not among %q", file, names)
			}
		}
		first = 0
	}
	for file := count - 1; file >= first; file-- {
		if err := a.checkFile(d, file); err != nil {
			return fmt.Errorf("file %d: %w", file, err)
		}
	}
	return nil
}

func (a *archive) checkFile(d directory, file int) error {
	name, step, want := strconv.Itoa(file), a.steps[file], a.content(file)
	attr, err := d.stat(name)
	if err != nil || step < written {
		return err
	}
	if attr.Size != uint64(len(want)) || step >= hasMode && attr.Mode&0o777 != unpackedMode || step >= hasTime && attr.Mtime != unpackedTime {
		return fmt.Errorf("after step %d it has %d bytes, mode %o and time %d", step, attr.Size, attr.Mode, attr.Mtime)
	}
	f, err := d.open(name, false)
	if err != nil {
		return err
	}
	defer f.close()
	got, err := f.read()
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("it holds %x", got)
	}
	return err
}
