package server

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// damageRig is a server whose segments a test destroys on all replicas.
type damageRig struct {
	*Server
	t    *testing.T
	root string
}

func runWithDamage(t *testing.T, test func(*testing.T, *damageRig)) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		r := &damageRig{t: t, root: testDir(t)}
		cfg := testConfig(t, r.root, "--redis", "127.0.0.1:0")
		r.Server = start(t, cfg, Options{Faults: true})
		test(t, r)
	})
}

// whileStopped also empties the server's caches.
func (r *damageRig) whileStopped(damage func()) {
	mustStop(r.t, r.Server)
	damage()
	r.Server = start(r.t, r.cfg, Options{Faults: true})
}

func (r *damageRig) segmentFiles(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(r.root, "disks", "*", "segments", pattern+".seg"))
	if err != nil || len(paths) == 0 {
		r.t.Fatalf("no segment %s: %v", pattern, err)
	}
	return paths
}

func (r *damageRig) remove(seg atoll.SegmentID) {
	for _, path := range r.segmentFiles(seg.String()) {
		noError(r.t, os.Remove(path))
	}
}

// spoil changes a byte of each occurrence of text.
func (r *damageRig) spoil(text string) {
	found := false
	for _, path := range r.segmentFiles("*") {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		noError(r.t, err)
		data := make([]byte, 8<<20)
		n, _ := f.ReadAt(data, 0)
		for from := 0; bytes.Contains(data[from:n], []byte(text)); found = true {
			at := from + bytes.Index(data[from:n], []byte(text))
			from = at + len(text)
			data[at]++
			succeeds(r.t)(f.WriteAt(data[at:at+1], int64(at)))
		}
		noError(r.t, f.Close())
	}
	if !found {
		r.t.Fatalf("no segment has %.40q", text)
	}
}

// close closes a medium, which seals its segments, and returns its head.
func (r *damageRig) close(name string) catalog.Head {
	id := clienttest.MediumID(r.t, r.Server, name)
	eventually(r.t, name+" closes", func() bool { return clienttest.CloseUnused(r.t, r.Server, id) })
	h, err := r.cat.Head(r.t.Context(), id)
	noError(r.t, err)
	return h
}

func (r *damageRig) write(name string, block int, value byte) {
	dev := open(r.t, r.Server, name)
	defer export.Release(dev)
	put(r.t, dev, int64(block)*atoll.BlockSize, atoll.BlockSize, value)
}

func (r *damageRig) version(name, label string) {
	succeeds(r.t)(r.control.Versions.CreateVersion(r.t.Context(), &atollv1.CreateVersionRequest{Media: []string{name}, Name: label}))
	noError(r.t, r.Media().AwaitVersions(r.t.Context(), clienttest.MediumID(r.t, r.Server, name)))
}

func (r *damageRig) restore(name string, save bool) (*atollv1.RestoreVersionResponse, error) {
	return r.control.Versions.RestoreVersion(r.t.Context(), &atollv1.RestoreVersionRequest{Name: name, Backup: save})
}

func (r *damageRig) versions(name string) (labels []string) {
	list, err := r.control.Versions.ListVersions(r.t.Context(), &atollv1.ListVersionsRequest{Name: name})
	noError(r.t, err)
	for _, v := range list.Versions {
		labels = append(labels, v.Name)
	}
	return labels
}

// blocks returns the first four blocks of a volume as digits, with "?" for one that is reported as damaged.
func (r *damageRig) blocks(name string) (string, error) {
	dev, _, err := openExport(r.t.Context(), r.Server, name)
	if err != nil {
		return "", err
	}
	defer export.Release(dev)
	digits, p := []byte("????"), make([]byte, atoll.BlockSize)
	for i := range digits {
		if err := dev.Read(r.t.Context(), p, int64(i)*atoll.BlockSize); err == nil {
			digits[i] = '0' + p[0]
		} else if !errors.Is(err, atoll.ErrCorrupt) {
			return "", err
		}
	}
	return string(digits), nil
}

func (r *damageRig) wantBlocks(name, digits string) {
	r.t.Helper()
	is(r.t, digits)(r.blocks(name))
}

func (r *damageRig) redis(number int) *redisClient {
	c := dialRedis(r.t, r.Server)
	c.want("+OK", fmt.Sprint("SELECT ", number))
	return c
}

// useVersions lists, clones and restores the version "good" of a volume that does not open.
func (r *damageRig) useVersions(name, digits string) {
	t := r.t
	if _, err := r.blocks(name); err == nil || errors.Is(err, atoll.ErrNotExist) {
		t.Fatalf("open %s: %v", name, err)
	}
	is(t, "[good]")(fmt.Sprint(r.versions(name)), nil)
	is(t, "0+1")(differences(t, client(t, r.Server), name+"@good", ""), nil)
	succeeds(t)(r.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: name + "@good", Name: "clone"}))
	r.wantBlocks("clone", digits)
	done, err := r.restore(name+"@good", true)
	if err != nil || len(done.Losses) != 1 || done.Saved == nil {
		t.Fatalf("restore %s: %v, %v", name, done, err)
	}
	r.write(name, 3, 7)
	r.close(name)
	r.wantBlocks(name, digits[:3]+"7")
	r.wantBlocks("clone", digits)
}

func TestVersionsOutliveTheLastSegment(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 1)
		r.version("disk", "good")
		r.write("disk", 1, 2)
		r.close("disk")
		r.write("disk", 2, 3)
		sealed := r.close("disk").Sealed
		r.whileStopped(func() { r.remove(sealed[len(sealed)-1].Seg) })
		r.useVersions("disk", "1000")
		r.wantBlocks("disk@2", "1200")
		checkAll(t, r.Server, "disk", "clone")
	})
}

func TestVersionsOutliveDoubt(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 1)
		r.version("disk", "good")
		r.write("disk", 1, 9)
		for range 4 { // Later writes prove that the damaged one was acknowledged.
			r.write("disk", 2, 2)
		}
		inject := func(fault string) {
			for id := range atoll.NodeID(3) {
				succeeds(t)(r.control.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id + 1), Fault: fault}))
			}
		}
		inject("kill")
		r.spoil(strings.Repeat("\x09", atoll.BlockSize))
		takeAway(t, r.Server, "disk")
		want(t, errorOf(r.restore("disk@good", false)), atoll.ErrUnavailable)
		inject("revive")
		eventually(t, "the version reads", func() bool { return errorOf(r.blocks("disk@good")) == nil })
		r.useVersions("disk", "1000")
	})
}

func TestRestoreOfDamagedDatabases(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		const doomed = "this-value-is-damaged"
		for number, name := range []string{"db0", "db1"} {
			c := r.redis(number)
			c.want("+OK", "SET key first")
			r.version(name, "good")
			c.want("+OK", "SET key "+doomed)
			r.version(name, "bad")
		}
		succeeds(t)(r.restore("db0@good", false))
		r.redis(0).want("+OK", "SET key current")
		r.whileStopped(func() { r.spoil(doomed) })

		want(t, errorOf(r.restore("db0@bad", true)), atoll.ErrCorrupt)
		r.redis(0).want("current", "GET key")
		o, release := clienttest.Hold(t, r.Server, "db0") // This is a restore without the check before it.
		want(t, o.Restore(t.Context(), 2), atoll.ErrCorrupt)
		release()
		r.redis(0).want("current", "GET key")
		is(t, "[good bad]")(fmt.Sprint(r.versions("db0")), nil)

		want(t, errorOf(r.control.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "db1", Open: true})), atoll.ErrCorrupt)
		want(t, errorOf(r.restore("db1@bad", true)), atoll.ErrCorrupt)
		is(t, "[good bad]")(fmt.Sprint(r.versions("db1")), nil)
		succeeds(t)(r.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "db1@good", Name: "db2"}))
		succeeds(t)(r.restore("db1@good", true))
		r.whileStopped(func() {})
		for number, value := range []string{"current", "first", "first"} {
			r.redis(number).want(value, "GET key")
		}
	})
}

// Volumes with the same history each lose another segment. What is left reads, and nothing reads wrong.
func TestSalvageAfterAnyLostSegment(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		const size = 64 << 20
		states := []string{"0000", "1000", "1200", "1230", "1000", "1004", "5004", "5604"}
		versions := map[string]string{"a": "1000", "b": "1230", "c": "1004"}
		fill := func(name string, mib int64) { // Segments with this much live data are not compacted.
			dev := open(t, r.Server, name)
			defer export.Release(dev)
			put(t, dev, mib<<20, 256<<10, 8)
		}
		history := func(name string) atoll.MediumID {
			create(t, r.Server, name, "writethrough")
			fill(name, 1)
			r.write(name, 0, 1)
			r.version(name, "a")
			succeeds(t)(r.control.Volumes.ResizeVolume(t.Context(), &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: 2 * size}))
			r.close(name)
			fill(name, 2)
			r.write(name, 1, 2)
			r.write(name, 2, 3)
			r.version(name, "b")
			succeeds(t)(r.restore(name+"@a", false))
			r.write(name, 3, 4)
			r.version(name, "c")
			r.close(name)
			fill(name, 3)
			r.write(name, 0, 5)
			r.close(name)
			fill(name, 4)
			r.write(name, 1, 6)
			return r.close(name).Medium
		}
		var media []atoll.MediumID
		for i := range 6 { // The history has four hot segments and about two bulk ones.
			media = append(media, history(fmt.Sprint("disk", i)))
		}
		r.whileStopped(func() {
			for i, id := range media {
				replicas := r.segmentFiles(id.String() + "-*")
				for _, path := range r.segmentFiles(strings.TrimSuffix(filepath.Base(replicas[i%(len(replicas)/3)]), ".seg")) {
					noError(t, os.Remove(path))
				}
			}
		})
		salvaged := 0
		for i := range media {
			if r.salvageAndCompare(fmt.Sprint("disk", i), states, versions) {
				salvaged++
			}
		}
		if salvaged == 0 {
			t.Error("no volume needed a salvage")
		}
	})
}

// salvageAndCompare salvages a volume if it does not open. It must then have the last of its states, or
// an earlier one if a loss was reported.
func (r *damageRig) salvageAndCompare(name string, states []string, versions map[string]string) (salvaged bool) {
	t, possible := r.t, states[len(states)-1:]
	salvage := func(dryRun bool) (*atollv1.SalvageVolumeResponse, error) {
		return r.control.Volumes.SalvageVolume(t.Context(), &atollv1.SalvageVolumeRequest{Name: name, DryRun: dryRun})
	}
	if _, err := r.blocks(name); err != nil {
		planned, err := salvage(true)
		noError(t, err)
		want(t, errorOf(r.blocks(name)), atoll.ErrCorrupt)
		done, err := salvage(false)
		if err != nil || done.OpenError != "" || len(done.Losses) == 0 || len(planned.Losses) < len(done.Losses) {
			t.Fatalf("salvage %s: %v, %v; the dry run said %v", name, done, err, planned)
		}
		if strings.Contains(fmt.Sprint(done.Losses), "the last writes") {
			possible = states
		}
		r.close(name)
		salvaged = true
	}
	want(t, errorOf(salvage(false)), atoll.ErrInvalid)
	compare := func(name string, possible ...string) {
		got, err := r.blocks(name)
		fits := func(state string) bool { matches, _ := filepath.Match(got, state); return matches }
		if err != nil && !errors.Is(err, atoll.ErrCorrupt) || err == nil && !slices.ContainsFunc(possible, fits) {
			t.Errorf("%s has %q, %v; want one of %q", name, got, err, possible)
		}
	}
	compare(name, possible...)
	for _, label := range r.versions(name) {
		compare(name+"@"+label, versions[label])
	}
	return salvaged
}

func TestCopiesGoOnPastDamage(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		const size, damagedAt = 1 << 20, 5 * atoll.BlockSize
		content := func(i int) []byte {
			p := make([]byte, size)
			piece(p, i, 1)
			return p
		}
		names := []string{"a", "dir/b", "dir/c", "z"}
		for _, name := range []string{"photos", "other"} {
			succeeds(t)(r.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "fs"}))
		}
		for i, name := range names {
			noError(t, files.At(client(t, r.Server).Do, "photos").Put(t.Context(), name, bytes.NewReader(content(i)), size, files.Attrs{}))
		}
		r.whileStopped(func() { r.spoil(string(content(1)[damagedAt:][:64])) })

		var mu sync.Mutex
		var lost []files.Loss
		o := files.CopyOptions{Lost: func(l files.Loss) {
			mu.Lock()
			defer mu.Unlock()
			lost = append(lost, l)
		}}
		photos, other := files.At(client(t, r.Server).Do, "photos"), files.At(client(t, r.Server).Do, "other")
		want(t, errorOf(files.Download(t.Context(), photos, "", testDir(t), files.CopyOptions{})), atoll.ErrCorrupt)
		direct, indirect := testDir(t), testDir(t)
		succeeds(t)(files.Download(t.Context(), photos, "", direct, o))
		succeeds(t)(files.Within(t.Context(), photos, "", other, "", o))
		succeeds(t)(files.Download(t.Context(), other, "", indirect, o))
		hole := []files.Hole{{Offset: damagedAt, Length: atoll.BlockSize}}
		if len(lost) != 2 || lost[0].Path != "photos:/dir/b" || lost[1].Path != lost[0].Path || !slices.Equal(lost[0].Holes, hole) {
			t.Fatalf("lost %+v", lost)
		}
		for i, name := range names {
			for _, dir := range []string{direct, indirect} {
				got, err := os.ReadFile(filepath.Join(dir, name))
				if whole := bytes.Equal(got, content(i)); i == 1 && err == nil || i != 1 && !whole {
					t.Errorf("%s in %s is whole: %t, %v", name, dir, whole, err)
				}
			}
		}
		holed := content(1)
		clear(holed[damagedAt:][:atoll.BlockSize])
		if got, err := os.ReadFile(lost[0].Kept); !bytes.Equal(got, holed) {
			t.Errorf("%s has other bytes: %v", lost[0].Kept, err)
		}
	})
}

func TestDatabaseExportGoesOnPastDamage(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		const keys, fields = 600, 100 // They are too many to stay in the log.
		value := func(i int) string {
			p := make([]byte, 1024)
			piece(p, i, 2)
			return fmt.Sprintf("%x", p)
		}
		c := r.redis(0)
		for i := range keys {
			c.want("+OK", fmt.Sprintf("SET key%03d %s", i, value(i)))
		}
		for i := range fields {
			c.want(":1", fmt.Sprintf("HSET hash field%03d %s", i, value(keys+i)))
		}
		r.whileStopped(func() {
			r.spoil(value(keys / 2)[1000:1016])
			r.spoil(value(keys + fields/2)[1000:1016])
		})
		engine, release := clienttest.OpenEngine(t, r.Server, catalog.KindDB, "db0")
		defer release()
		var file bytes.Buffer
		var lost []string
		done, err := resp.Export(t.Context(), engine.(*db.DB), resp.ExportOptions{Lost: func(what string) { lost = append(lost, what) }}, &file, func() {})
		noError(t, err)
		var missing []int
		for i := range keys {
			if !bytes.Contains(file.Bytes(), []byte(value(i))) {
				missing = append(missing, i)
			}
		}
		if len(missing) == 0 || len(missing) > 8 || done.Keys != int64(keys-len(missing)) {
			t.Fatalf("exported %d keys without %v; lost %q", done.Keys, missing, lost)
		}
		around := fmt.Sprintf(`all keys after "key%03d" before "key%03d"`, missing[0]-1, missing[len(missing)-1]+1)
		is(t, fmt.Sprint([]string{`key "hash"`, around}))(fmt.Sprint(lost), nil)
	})
}
