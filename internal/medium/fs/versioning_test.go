package fs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
)

func setState(t *testing.T, u *Client, state VersioningState, lock bool) {
	t.Helper()
	no(t, u.SetVersioning(func(v *Versioning) { v.State, v.ObjectLock = state, lock }))
}

// putVersion stores a version whose label is its content, or for a directory only its label.
func putVersion(t *testing.T, u *Client, key, content string, lock ObjectLock) (Object, error) {
	t.Helper()
	var ino uint64
	if !strings.HasSuffix(key, "/") {
		temp, err := u.Temp(Root, Make{})
		no(t, err)
		ino = temp.Ino
		defer u.Forget(ino, 1)
		no(t, u.Write(t.Context(), ino, []byte(content), 0, false))
	}
	return u.PutVersion(t.Context(), ino, content[:min(len(content), 20)], lock, KeyTarget{Key: key})
}

func mustPut(t *testing.T, u *Client, key, content string, lock ObjectLock) Object {
	t.Helper()
	o, err := putVersion(t, u, key, content, lock)
	no(t, err)
	return o
}

// modelVersion is a version as Amazon describes it. A marker has no content.
type modelVersion struct {
	content string
	null    bool
}

// versionsOf reads a key's versions in pages of two, and each one's content.
func versionsOf(t *testing.T, u *Client, key string) (all []modelVersion, objects []Object) {
	t.Helper()
	for after := uint64(LatestVersion); ; {
		page, err := u.Versions(key, after, 2)
		no(t, err)
		if len(page) == 0 {
			return all, objects
		}
		for _, o := range page {
			if after = max(o.Sequence, NullVersion); o.Latest != (len(all) == 0) {
				t.Fatalf("version %d of %s is the latest: %v", len(all), key, o.Latest)
			}
			found, err := u.FindVersion(key, after)
			no(t, err)
			content := []byte(found.Label)
			if found.IsRegular() {
				content = make([]byte, found.Size)
				_, err = u.Read(t.Context(), found.Ino, content, 0)
				no(t, err)
			}
			u.Forget(found.Ino, 1)
			all, objects = append(all, modelVersion{string(content), o.Null}), append(objects, o)
		}
	}
}

func TestVersionsFollowAModel(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		random, model, state := rand.New(rand.NewPCG(3, 4)), map[string][]modelVersion{}, VersioningEnabled
		keys, dir := []string{"a", "d/", "d/a"}, made(t, u, Root, "d", modeDir, 0)
		made(t, u, dir, "other", modeReg, 0)
		setState(t, u, state, false)
		for step := range 600 {
			key, content := keys[random.IntN(len(keys))], fmt.Sprint(step)
			if key != "d/" && step%3 == 0 {
				content += strings.Repeat("x", 3*pageSize)
			}
			list := model[key]
			add := func(content string) {
				suspended := state == VersioningSuspended
				list = slices.DeleteFunc(list, func(v modelVersion) bool { return v.null && suspended })
				list = slices.Insert(list, 0, modelVersion{content, suspended})
			}
			switch n := random.IntN(20); {
			case n < 6:
				mustPut(t, u, key, content, ObjectLock{})
				add(content)
			case n < 9:
				_, err := u.PutMarker(t.Context(), KeyTarget{Key: key})
				no(t, err)
				add("")
			case n < 17 && len(list) > 0:
				_, objects := versionsOf(t, u, key)
				i := random.IntN(len(list)) * random.IntN(2)
				selector := objects[i].Sequence
				if objects[i].Null {
					selector = NullVersion
				}
				_, err := u.DeleteVersion(t.Context(), selector, KeyTarget{Key: key})
				no(t, err)
				list = slices.Delete(list, i, i+1)
			case n == 17:
				state = VersioningEnabled + VersioningSuspended - state
				setState(t, u, state, false)
			case n == 18 && !slices.ContainsFunc(list, func(v modelVersion) bool { return v.null }) && key == "a" && (len(list) == 0 || list[0].content == ""):
				no(t, u.Write(t.Context(), made(t, u, Root, key, modeReg, 0), []byte(content), 0, false))
				no(t, u.f.Sync(t.Context()))
				list = slices.Insert(list, 0, modelVersion{content, true})
			case n == 19 && step%4 == 0:
				no(t, u.SyncObjects())
				u = cut()
			}
			model[key] = list
			if got, _ := versionsOf(t, u, key); !slices.Equal(got, list) {
				t.Fatalf("step %d: %s has %.8v, want %.8v", step, key, got, list)
			}
			if _, err := u.Lookup(Root, key); key == "a" && (err == nil) != (len(list) > 0 && list[0].content != "") {
				t.Fatalf("step %d: a mount finds %v among %.8v", step, err, list)
			}
		}
		no(t, u.f.Sync(t.Context()))
	})
}

func TestMountsCannotChangeVersions(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		ctx := t.Context()
		no(t, u.SetTrash(time.Hour))
		setState(t, u, VersioningEnabled, false)
		top, plain := made(t, u, Root, "top", modeDir, 0), made(t, u, Root, "plain", modeReg, 1)
		dir, free := made(t, u, top, "d", modeDir, 0), made(t, u, Root, "free", modeDir, 0)
		made(t, u, free, "file", modeReg, 0)
		made(t, u, Root, "key", modeDir, 0)
		old, now := mustPut(t, u, "top/d/k", "old", ObjectLock{}), mustPut(t, u, "top/d/k", "new", ObjectLock{})
		mustPut(t, u, "key/", "label", ObjectLock{})
		no(t, u.f.Sync(ctx))
		u = cut()
		second := func(_ any, err error) error { return err }
		for what, err := range map[string]error{
			"write": u.Write(ctx, now.Ino, []byte("x"), 0, false), "write to an old one": u.Write(ctx, old.Ino, []byte("x"), Append, false),
			"truncate": second(u.SetAttr(ctx, now.Ino, Set{Fields: SetSize})), "link": second(u.Link(old.Ino, Root, "link")),
			"copy into": second(u.Copy(ctx, plain, 0, now.Ino, 0, 1)), "chattr": u.SetFlags(now.Ino, 0),
			"unlink": u.Unlink(dir, "k"), "rename": u.Rename(dir, "k", Root, "k", 0), "replace": u.Rename(Root, "plain", dir, "k", 0),
			"publish": putObject(t, u, dir, "k", 1), "restore": u.RestoreObject(now.Ino, Object{Label: "other"}),
			"rmdir": u.Rmdir(Root, "key"), "rename a key's directory": u.Rename(Root, "key", Root, "k", 0), "unlabel": u.Unlabel(Target{Dir: Root, Name: "key"}),
		} {
			if err != ErrPerm {
				t.Errorf("%s: %v, want %v", what, err, ErrPerm)
			}
		}
		for _, err := range []error{u.Rename(Root, "top", Root, "k", 0), u.Rename(top, "d", Root, "k", 0), u.Rename(Root, "free", Root, "top", RenameExchange)} {
			if err != ErrCrossDevice {
				t.Errorf("moving a directory with versions: %v, want %v", err, ErrCrossDevice)
			}
		}
		no(t, errors.Join(u.Rename(Root, "free", dir, "free", 0), u.Write(ctx, plain, []byte("x"), 0, false), u.f.Sync(ctx)))
		if got, _ := versionsOf(t, u, "top/d/k"); !slices.Equal(got, []modelVersion{{"new", false}, {"old", false}}) {
			t.Errorf("the versions are %v", got)
		}
	})
}

// A mount's file becomes a version with its unsynced data, and its other names stay writable.
func TestFileOfAMountBecomesAVersion(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		setState(t, u, VersioningEnabled, false)
		content := strings.Repeat("x", 3*pageSize)
		single, linked := made(t, u, Root, "single", modeReg, 0), made(t, u, Root, "linked", modeReg, 0)
		_, err := u.Link(linked, Root, "other")
		no(t, errors.Join(err, u.Write(t.Context(), single, []byte(content), 0, false), u.Write(t.Context(), linked, []byte(content), 0, false)))
		for _, key := range []string{"linked", "single"} {
			_, err := u.PutMarker(t.Context(), KeyTarget{Key: key})
			no(t, err)
		}
		no(t, errors.Join(u.Write(t.Context(), linked, []byte("changed"), 0, false), u.SyncObjects()))
		u = cut()
		for _, key := range []string{"linked", "single"} {
			if got, _ := versionsOf(t, u, key); !slices.Equal(got, []modelVersion{{}, {content, true}}) {
				t.Errorf("%s has %.8v", key, got)
			}
		}
		made(t, u, Root, "single", modeReg, 0)
		if got, _ := versionsOf(t, u, "single"); !slices.Equal(got, []modelVersion{{"", true}, {}, {content, false}}) {
			t.Errorf("with a second file of a mount, the key has %.8v", got)
		}
	})
}

func TestObjectLock(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		setState(t, u, VersioningEnabled, true)
		until := time.Now().Add(time.Minute).UnixNano()
		locks := map[string]ObjectLock{"governance": {Mode: Governance, Until: until}, "compliance": {Mode: Compliance, Until: until}, "hold": {Hold: true}}
		for key, lock := range locks {
			mustPut(t, u, key, "locked", lock)
		}
		no(t, u.SyncObjects())
		u = cut()
		bypassed := false
		remove := func(key string, bypass bool) error {
			_, err := u.DeleteVersion(t.Context(), LatestVersion, KeyTarget{Key: key, Bypass: bypass, Bypassed: &bypassed})
			return err
		}
		change := func(key string, bypass bool, mode RetentionMode, until int64) error {
			_, err := u.SetObjectLock(t.Context(), LatestVersion, KeyTarget{Key: key, Bypass: bypass}, func(l *ObjectLock) error {
				l.Mode, l.Until = mode, until
				return nil
			})
			return err
		}
		for i, err := range []error{
			remove("governance", false), remove("compliance", true), remove("hold", true), change("governance", false, Governance, until-1),
			change("compliance", true, Compliance, until-1), change("compliance", true, Governance, until+1), change("compliance", true, 0, 0),
		} {
			if !errors.Is(err, atoll.ErrDenied) {
				t.Errorf("attempt %d: %v", i, err)
			}
		}
		for _, edit := range []func(*Versioning){func(v *Versioning) { v.ObjectLock = false }, func(v *Versioning) { v.State = VersioningSuspended }} {
			if err := u.SetVersioning(edit); err != ErrVersioningState {
				t.Errorf("ending Object Lock: %v", err)
			}
		}
		if err := remove("governance", true); err != nil || !bypassed {
			t.Errorf("a bypass: %v, reported: %v", err, bypassed)
		}
		no(t, change("compliance", false, Compliance, until+int64(time.Minute)))
		if time.Sleep(90 * time.Second); remove("compliance", false) == nil {
			t.Error("the extension has not held")
		}
		time.Sleep(30 * time.Second)
		no(t, remove("compliance", false))
	})
}

func TestRetentionAndJumpsOfTheClock(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	at := func(days time.Duration) int64 { return now.Add(days * day).UnixNano() }
	f := &FS{opts: Options{Clock: clock.New(func() time.Time { return now })}}
	f.opts.Clock.SetRecord(clock.Record{Time: now, Jumps: []clock.Jump{{From: now.Add(-100 * day), To: now}}})

	// Restored metadata are older than the lock, so the jump begins before it.
	old := ObjectLock{Mode: Compliance, since: at(-99), Until: at(-89)}
	if _, err := f.permit(old, true); !errors.Is(err, atoll.ErrDenied) || !strings.Contains(err.Error(), "until 2030-01-11T") {
		t.Errorf("a retention of ten days within a jump: %v", err)
	}
	for until, want := range map[int64]int64{at(-89): at(10), at(5): at(104), at(10): at(10), at(20): at(20)} {
		l, _, err := f.permitChange(old, ObjectLock{Mode: Compliance, Until: until}, false)
		if end := l.end(f.opts.Clock.Read()); err != nil || l.Until != until || end.UnixNano() != want {
			t.Errorf("an extension until %v ends on %v, want %v: %v", time.Unix(0, until), end, time.Unix(0, want), err)
		}
	}
}

func TestConditionSeesTheFileWithSeveralNames(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		setState(t, u, VersioningEnabled, false)
		ino := made(t, u, Root, "k", modeReg, 10)
		_, err := u.Link(ino, Root, "other")
		no(t, err)
		known, err := u.Object(ino)
		no(t, err)
		time.Sleep(time.Second)
		errRefused := errors.New("refused")
		refuse := KeyTarget{Key: "k", Allow: func(*Object) error { return errRefused }}
		temp, err := u.Temp(Root, Make{})
		no(t, err)
		_, errPut := u.PutVersion(t.Context(), temp.Ino, "", ObjectLock{}, refuse)
		u.Forget(temp.Ino, 1)
		_, errMarker := u.PutMarker(t.Context(), refuse)
		if a, err := u.Lookup(Root, "k"); errPut != errRefused || errMarker != errRefused || err != nil || a.Ino != ino {
			t.Errorf("after %v and %v the key is inode %d, want %d: %v", errPut, errMarker, a.Ino, ino, err)
		}
		_, err = u.PutMarker(t.Context(), KeyTarget{Key: "k", Allow: func(o *Object) error {
			if o.Ino != ino || o.Btime != known.Btime || o.Ctime != known.Ctime || o.Stamp != known.Stamp {
				return fmt.Errorf("the condition sees %+v, want %+v", *o, known)
			}
			return nil
		}})
		no(t, errors.Join(err, u.Write(t.Context(), ino, []byte("x"), 0, false), u.f.Sync(t.Context())))
	})
}

func TestUnwrittenFileBecomesNoVersion(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, _ func() *Client) {
		setState(t, u, VersioningEnabled, false)
		in, err := u.f.get(made(t, u, Root, "k", modeReg, 3*pageSize))
		no(t, err)
		no(t, in.token(t.Context())) // Nobody else can write the data out now.
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err = u.PutMarker(ctx, KeyTarget{Key: "k"})
		<-in.flushing
		u.f.put(in)
		if _, got := versionsOf(t, u, "k"); err == nil || len(got) != 1 || got[0].Sequence != 0 {
			t.Errorf("after the error %v the key has %+v", err, got)
		}
		no(t, u.f.Sync(t.Context()))
	})
}

func TestVersionsAtTheQuota(t *testing.T) {
	u := fresh(t, Options{})
	dir, content := made(t, u, Root, "d", modeDir, 0), strings.Repeat("x", 4*pageSize)
	setState(t, u, VersioningEnabled, false)
	no(t, errors.Join(u.SetQuota(dir, Quota{Files: 1, Bytes: 4 * pageSize}), u.SetQuota(Root, Quota{Files: 3})))
	first := mustPut(t, u, "d/k", content, ObjectLock{})
	mustPut(t, u, "d/k", content, ObjectLock{})
	if _, err := putVersion(t, u, "d/k", content, ObjectLock{}); err != ErrQuota {
		t.Errorf("a version beyond the root's quota: %v", err)
	}
	_, err := u.PutMarker(t.Context(), KeyTarget{Key: "d/k"})
	no(t, err)
	if _, err := u.PutMarker(t.Context(), KeyTarget{Key: "d/k"}); err != ErrQuota {
		t.Errorf("a marker that hides nothing: %v", err)
	}
	_, err = u.DeleteVersion(t.Context(), first.Sequence, KeyTarget{Key: "d/k"})
	no(t, err)
	if used, err := u.Usage(t.Context(), Root); err != nil || used.Size != 4*pageSize || used.Files != 2 {
		t.Errorf("the root has %+v, %v", used, err)
	}
}

func TestPageOfVersionsCostsTheSame(t *testing.T) {
	u := fresh(t, Options{})
	setState(t, u, VersioningEnabled, false)
	var sequences []uint64
	steps := func(versions int) int64 {
		for len(sequences) < versions {
			o, err := u.PutMarker(t.Context(), KeyTarget{Key: "k"})
			no(t, err)
			sequences = append(sequences, o.Sequence)
		}
		fewest := int64(1 << 62)
		for range 5 { // The first reads the inodes, and background work counts too.
			before := u.f.index.steps.Load()
			if page, err := u.Versions("k", sequences[versions/2], 20); err != nil || len(page) != 20 {
				t.Fatalf("a page of %d versions: %v", len(page), err)
			}
			fewest = min(fewest, u.f.index.steps.Load()-before)
		}
		return fewest
	}
	if few, many := steps(50), steps(5000); many > few {
		t.Errorf("a page takes %d steps among 50 versions, and %d among 5,000", few, many)
	}
}

func TestCheckFindsLostVersions(t *testing.T) {
	u := fresh(t, Options{})
	setState(t, u, VersioningEnabled, false)
	old := mustPut(t, u, "k", "old", ObjectLock{})
	mustPut(t, u, "k", "new", ObjectLock{})
	for _, k := range [][]byte{historyKey("k", old.Sequence), recordKey("k")} {
		no(t, u.f.Check(t.Context()))
		v, err := u.f.index.get(k)
		b := u.f.index.batch()
		b.delete(k)
		no(t, errors.Join(err, b.commit()))
		if err := u.f.Check(t.Context()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("without %q: %v", k, err)
		}
		b = u.f.index.batch()
		b.set(k, v)
		no(t, b.commit())
	}
}

func sampleVersion() record {
	r := sampleRecord()
	r.label, r.Version = "label", Version{Sequence: 1 << 60, Lock: ObjectLock{Mode: Compliance, Until: 9, Hold: true, since: 7}}
	return r
}

func TestGoldenVersions(t *testing.T) {
	r, v, k := sampleVersion(), Versioning{VersioningEnabled, true, 77, Governance, 30, 0}, keyRecord{9, 5, 2}
	golden(t, "v3.inode", r.append(nil))
	golden(t, "v4.versioning", v.encode())
	golden(t, "v4.key", slices.Concat(recordKey("a/b"), k.encode(), historyKey("a/b", 9)))
	gotRecord, errRecord := decodeRecord(r.append(nil))
	gotVersioning, errVersioning := decodeVersioning(v.encode())
	gotKey, errKey := decodeKeyRecord(k.encode())
	no(t, errors.Join(errRecord, errVersioning, errKey))
	if !reflect.DeepEqual(gotRecord, r) || gotVersioning != v || gotKey != k {
		t.Errorf("read %+v, %+v and %+v", gotRecord, gotVersioning, gotKey)
	}
}

func FuzzVersions(f *testing.F) {
	f.Add(sampleVersion().versionFields.append(nil))
	f.Add(Versioning{State: VersioningSuspended}.encode())
	f.Add(keyRecord{9, 5, 2}.encode())
	f.Add(versioningStart{9, true}.encode())
	f.Add(historyKey("k", 9))
	f.Fuzz(func(t *testing.T, b []byte) {
		same := func(again []byte, err error) {
			if err == nil && !slices.Equal(again, b) {
				t.Errorf("%x is written as %x", b, again)
			}
		}
		fields, rest, err := decodeVersionFields(b)
		same(append(fields.append(nil), rest...), err)
		v, err := decodeVersioning(b)
		same(v.encode(), err)
		s, err := decodeVersioningStart(b)
		same(s.encode(), err)
		k, err := decodeKeyRecord(b)
		same(k.encode(), err)
		if key, sequence, _, err := decodeHistory(b, count(1)); err == nil && b[0] == keyHistory {
			same(historyKey(key, sequence), nil)
		}
	})
}
