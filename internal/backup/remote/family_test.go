package remote

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// copyClone stores a version of a clone of testMedium's first version, and its origin.
func copyClone(t *testing.T, r *Remote, name string, v *version) CopyResult {
	t.Helper()
	if !must(r.Join(t.Context(), name, testMedium))(t) {
		t.Fatalf("%s has not joined", name)
	}
	first := v.history["v1"]
	hidden, o := first.options(), v.options()
	hidden.Hidden = true
	o.Medium, o.Origin = name, must(r.Copy(t.Context(), first, hidden))(t).ID
	return must(r.Copy(t.Context(), v, o))(t)
}

func TestClonesOutlastTheirParent(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	r, first := create(t, store, testKey(t)).small(), firstVersion(40)
	parent := copyOf(t, r, first)
	var clones []CopyResult
	for i := range uint64(3) {
		c := copyClone(t, r, fmt.Sprint(i), first.next(func(v *version) { v.write(i, 1) }))
		check(t, r.SetLabel(ctx, c.Medium, []byte(c.Medium)))
		clones = append(clones, c)
		if c.Read != PageSize || c.Origin != clones[0].Origin || len(must(r.List(ctx, c.Medium))(t)) != 1 {
			t.Errorf("clone %d: %+v", i, c)
		}
	}
	last := must(r.LastStored(ctx, ""))(t)
	if len(last) != 4 || last[3].ID != parent.ID || store.size(packsPrefix) > first.Size()*3/2 {
		t.Errorf("%d bytes in packs; the last copies are %+v", store.size(packsPrefix), last)
	}
	store.age(2 * originGrace)
	forgotten := parent
	for _, c := range clones {
		check(t, r.Forget(ctx, forgotten.ID))
		must(r.Prune(ctx, PruneOptions{Medium: forgotten.Medium}))(t)
		check(t, allRestore(r, first.history))
		check(t, restores(r, c.Origin, first))
		labels := must(r.Labels(ctx, []string{forgotten.Medium, c.Medium}))(t)
		if labels[0] != nil || string(labels[1]) != c.Medium {
			t.Errorf("the labels are %q", labels)
		}
		forgotten = c
	}
	check(t, r.Forget(ctx, forgotten.ID))
	must(r.Prune(ctx, PruneOptions{}))(t)
	for _, prefix := range mediumPrefixes() {
		if store.size(prefix) > 0 {
			t.Errorf("%q remain", store.names(prefix))
		}
	}
}

func TestSharedDamage(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	r, first := create(t, store, nil), firstVersion(2*framePages)
	copyClone(t, r, "needs all", first)
	pack := store.objects[store.names(packsPrefix)[0]]
	copyClone(t, r, "needs half", first.next(func(v *version) { v.write(framePages, framePages) }))
	pack[len(pack)-1]++
	_, err := r.Verify(ctx, VerifyOptions{Medium: "needs all", ReadData: true})
	wantError(t, err, atoll.ErrCorrupt)
	must(r.Verify(ctx, VerifyOptions{Medium: "needs half", ReadData: true}))(t)
	again := copyClone(t, r, "needs all", first)
	check(t, restores(r, again.ID, first))
	check(t, restores(r, again.Origin, first))
}

// An origin that is stored late is no reason to send the parent's changes again.
func TestOldOriginIsNotTheParentsBase(t *testing.T) {
	r, first := create(t, newMemory(), nil), firstVersion(10)
	second := first.next(func(v *version) { v.write(0, 5) })
	for i, v := range []*version{second, second.next(func(v *version) { v.write(9, 1) })} {
		o := v.options()
		o.Time = o.Time.AddDate(0, 0, 1+i)
		result := must(r.Copy(t.Context(), v, o))(t)
		if i > 0 && result.Read != PageSize {
			t.Errorf("%+v", result)
		}
		copyClone(t, r, "clone", first)
	}
}

func TestJoin(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	r := create(t, store, nil)
	claim := func(number uint64, name string) {
		check(t, r.mark(ctx, member{r.sealer.mediumDir("root"), number}.under(claimsPrefix)+"-"+string(r.sealer.mediumDir(name))))
	}
	claim(1, "a")
	claim(1, "b")
	for range 2 {
		for i, name := range []string{"a", "b"} {
			joined, place := must(r.Join(ctx, name, "root"))(t), must(r.locate(ctx, name))(t)
			if !joined || place.number != uint64(2+i) {
				t.Errorf("%s is %v", name, place)
			}
		}
		check(t, store.Delete(ctx, store.names(clonesPrefix)[0])) // The claim brings it back.
	}
	copyOf(t, r, firstVersion(1))
	if must(r.Join(ctx, testMedium, "root"))(t) {
		t.Error("a medium has left its copies behind")
	}
	claim(maxMember, "last")
	if must(r.Join(ctx, "c", "root"))(t) {
		t.Error("a full family has grown")
	}
}

func TestGoldenFamily(t *testing.T) {
	ctx, first := t.Context(), firstVersion(0)
	first.pages, first.seeds[0] = 2, 3
	v := first.next(func(v *version) { v.seeds[1] = 5 })
	dir := must(filepath.Abs("testdata/family-1"))(t)
	if _, err := os.Stat(dir); *golden && err != nil {
		r := create(t, must(objstore.Open(objstore.Config{Address: dir}))(t), nil)
		copyClone(t, r, "clone", v)
		check(t, r.SetLabel(ctx, "clone", []byte("label")))
	}
	r := must(Open(ctx, must(objstore.Open(objstore.Config{Address: dir}))(t), Options{Plaintext: true}))(t)
	copies, labels := must(r.List(ctx, "clone"))(t), must(r.Labels(ctx, []string{"clone"}))(t)
	if len(copies) != 1 || string(labels[0]) != "label" || len(must(r.List(ctx, testMedium))(t)) > 0 {
		t.Fatalf("%+v, %q", copies, labels)
	}
	check(t, restores(r, copies[0].ID, v))
	check(t, restores(r, copies[0].Origin, first))
}

func FuzzLabelName(f *testing.F) {
	dir := newSealer(nil).mediumDir("medium")
	f.Add(string(dir) + "/0001-" + string(dir))
	f.Fuzz(func(t *testing.T, name string) {
		place, medium, ok := parseLabelName(labelsPrefix + name)
		if ok && place.labelName(medium) != labelsPrefix+name {
			t.Errorf("%q is taken for the label of %v, %q", name, place, medium)
		}
	})
}
