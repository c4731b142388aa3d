package remote

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// TestObjectLock runs the functions in this file.

func (s *lockingStore) history(name string) objstore.History {
	return must(objstore.FindHistory(s.t.Context(), s, name, time.Time{}))(s.t)
}

func (s *lockingStore) read(name string) []byte {
	data := make([]byte, s.history(name).Newest.Size)
	_, _, err := s.r.store.Get(s.t.Context(), name, 0, data)
	check(s.t, err)
	return data
}

// MinIO lets a writer choose the dates of versions and delete markers.
func backdatedJunk(t *testing.T, s *lockingStore) {
	if s3test.Program(string(s3test.MinIO)) == "" {
		t.Skip("only MinIO takes dates from its clients")
	}
	ctx, v := t.Context(), firstVersion(12)
	c := copyOf(t, s.r, v)
	check(t, errors.Join(s.r.SetLabel(ctx, c.Medium, []byte("label")), s.r.SetClusterDescription(ctx, "cluster", []byte("users"))))
	must(s.lockFor(1))(t)
	check(t, errors.Join(s.r.LockMarker(ctx, s, inDays(1)), s.r.LockDescription(ctx, s, "cluster", inDays(1))))
	before, lastYear := s3test.NextSecond(), inDays(-365)

	for _, name := range s.names(packsPrefix, indexPrefix) {
		altered := s.read(name) // A pack keeps its size and its authentic table.
		altered[len(altered)-1] ^= 1
		s.server.Backdate(t, s.config, name, altered, lastYear.Add(time.Hour))
		s.server.Backdate(t, s.config, name, []byte("junk"), lastYear)
		if oldest := s.history(name).Oldest; !oldest.Modified.Equal(lastYear) {
			t.Fatalf("the store has not taken the date: %+v", oldest)
		}
	}
	buried := s.names(packsPrefix)[0]
	check(t, s.r.store.Put(ctx, buried, []byte("junk")))
	must(s.lockFor(2))(t)
	if got := s.locked[buried]; got != 4 {
		t.Errorf("an extension has locked %d of 4 versions", got)
	}
	for _, name := range s.names(refsPrefix, labelsPrefix, clustersPrefix, storeMarker) {
		stored := s.history(name).Newest.Modified
		s.server.Backdate(t, s.config, name, []byte("junk"), stored.Add(2*time.Millisecond))
		s.server.Backdate(t, s.config, name, nil, stored.Add(4*time.Millisecond))
		t.Logf("%s is deleted as of the time before: %v", name, must(objstore.FindHistory(ctx, s, name, before))(t).Deleted)
	}
	s.server.Backdate(t, s.config, must(parseCopyID(c.ID))(t).damage(), []byte("junk"), lastYear)

	past := s.asOf(before)
	check(t, restores(past, c.ID, v))
	must(past.Verify(ctx, VerifyOptions{ReadData: true}))(t)
	label, users := must(past.Labels(ctx, []string{c.Medium}))(t)[0], must(past.ClusterDescription(ctx, "cluster"))(t)
	if copies := must(past.List(ctx, ""))(t); len(copies) != 1 || copies[0].Damaged || string(label) != "label" || string(users) != "users" {
		t.Errorf("the view has the copies %+v, the label %q and the description %q", copies, label, users)
	}
}

func longerGovernance(t *testing.T, s *lockingStore) {
	copyOf(t, s.r, firstVersion(8))
	s.locked = map[string]int{}
	_, err := s.r.Lock(t.Context(), s, LockOptions{Until: time.Now().Add(time.Hour), Select: func(Copy) bool { return true }})
	wantError(t, err, objstore.ErrGoverned)
	for _, name := range s.data() {
		if end := must(s.LockedUntil(t.Context(), s.history(name).Newest))(t); !end.IsZero() {
			t.Errorf("%s is in compliance mode until %v", name, end)
		}
	}
}

func falseNotes(t *testing.T, s *lockingStore) {
	ctx := t.Context()
	id := must(parseCopyID(copyOf(t, s.r, firstVersion(12)).ID))(t)
	note := func(days int) { check(t, s.r.mark(ctx, lockNote{id: id, until: inDays(days).Unix()}.name())) }
	wantLocked := func(what string, days, disproved int) {
		wantNames(t, what, must(s.lockFor(days))(t), s.data())
		if end := must(s.r.LockEnds(ctx))(t)[id.String()]; s.result.Disproved != disproved || !end.Equal(inDays(days)) {
			t.Errorf("%s: got %+v, and a lock until %v", what, s.result, end)
		}
	}
	note(1)
	wantLocked("a store that was moved", 1, 1)

	note(2)
	for _, name := range s.names(refsPrefix, indexPrefix) {
		check(t, s.Bucket.Lock(ctx, s.history(name).Newest, inDays(2)))
	}
	wantLocked("all but the packs are locked", 2, 1)

	note(9000)
	wantLocked("a note for a distant date", 3, 0)
}

// A header that claims a later format needs no key. Such objects stop neither the locking nor a look at the past.
func junkOfLaterFormat(t *testing.T, s *lockingStore) {
	ctx, v := t.Context(), firstVersion(12)
	c := copyOf(t, s.r, v)
	id := must(parseCopyID(c.ID))(t)
	junk := s.read(id.name(stageCopy))
	binary.LittleEndian.PutUint16(junk[8:], formatVersion+1)
	binary.LittleEndian.PutUint32(junk[24:], checksum(junk[:24]))
	other := id
	other.session++
	for _, of := range []copyID{id, other} {
		check(t, s.r.store.Put(ctx, lockNote{id: of, until: inDays(1).Unix()}.name(), junk))
	}
	wantNames(t, "beside such notes", must(s.lockFor(1))(t), s.data())

	check(t, s.r.store.Put(ctx, other.name(stageCopy), junk))
	past := s.asOf(s3test.NextSecond())
	intact := slices.DeleteFunc(must(past.List(ctx, ""))(t), func(c Copy) bool { return c.Damaged })
	if len(intact) != 1 || intact[0].ID != c.ID {
		t.Errorf("the view has the intact copies %+v", intact)
	}
	check(t, restores(past, c.ID, v))

	// Neither a reference nor a note of that kind keeps the locks from being extended. The reference is reported.
	locked, err := s.lockFor(2)
	if !errors.Is(err, atoll.ErrVersion) || !s.result.Finished {
		t.Errorf("beside such a reference: %+v, %v", s.result, err)
	}
	wantNames(t, "beside such a reference", locked, slices.DeleteFunc(s.data(), func(name string) bool { return name == other.name(stageCopy) }))
}

func lockingPastDamage(t *testing.T, s *lockingStore) {
	ctx := t.Context()
	s.r.blockExtents = 2
	c := copyOf(t, s.r, firstVersion(60))
	block, packs := s.names(indexPrefix)[0], s.names(packsPrefix)
	intact := s.read(block)
	check(t, s.r.store.Put(ctx, block, []byte("junk")))
	locked, err := s.lockFor(1)
	wantError(t, err, atoll.ErrCorrupt)
	if missed := slices.DeleteFunc(slices.Clone(packs), func(name string) bool { return slices.Contains(locked, name) }); len(missed) != 2 {
		t.Errorf("%d of %d packs are not locked, want the 2 of the damaged block", len(missed), len(packs))
	}
	locked, err = s.lockFor(1)
	wantError(t, err, atoll.ErrCorrupt)
	wantNames(t, "a repetition", locked, nil)
	if ends := must(s.r.LockEnds(ctx))(t); len(ends) != 0 || !s.result.Finished {
		t.Errorf("got %+v, and the locks end at %v", s.result, ends)
	}

	check(t, s.r.store.Put(ctx, block, intact))
	wantNames(t, "after a repair", must(s.lockFor(1))(t), s.data())
	if end := must(s.r.LockEnds(ctx))(t)[c.ID]; !end.Equal(inDays(1)) {
		t.Errorf("the repaired copy is locked until %v", end)
	}
}

func deletedCopyIsReported(t *testing.T, s *lockingStore) {
	ctx, v := t.Context(), firstVersion(6)
	forgotten := copyOf(t, s.r, v)
	deleted := copyOf(t, s.r, v.next(func(v *version) { v.write(0, 1) }))
	must(s.lockFor(1))(t)
	check(t, errors.Join(s.r.Forget(ctx, forgotten.ID), s.r.store.Delete(ctx, must(parseCopyID(deleted.ID))(t).name(stageCopy))))
	must(s.r.Prune(ctx, PruneOptions{}))(t)
	for _, want := range [][]string{{deleted.ID}, nil} {
		must(s.lockFor(1))(t)
		wantNames(t, "deleted copies", s.result.Deleted, want)
	}
}

func lateLabelIsLocked(t *testing.T, s *lockingStore) {
	c := copyOf(t, s.r, firstVersion(6))
	must(s.lockFor(1))(t)
	check(t, s.r.SetLabel(t.Context(), c.Medium, []byte("renamed")))
	if locked := must(s.lockFor(1))(t); len(locked) != 1 || directoryOf(locked[0]) != labelsPrefix {
		t.Errorf("locked %q, want the label", locked)
	}
}
