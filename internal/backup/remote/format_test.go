package remote

import (
	"bytes"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

var golden = flag.Bool("golden", false, "write the stores in testdata that are missing")

// The stores in testdata have two runs, holes, raw and compressed frames, a rewritten pack and an
// unfinished copy.
func TestGoldenStores(t *testing.T) {
	ctx := t.Context()
	v1 := firstVersion(0).next(func(v *version) {
		v.pages = 1 << 30
		for page := range uint64(140) {
			v.seeds[page*page] = 3 + 2*page
		}
	})
	v2 := v1.next(func(v *version) {
		for page := range uint64(74) {
			delete(v.seeds, page*page)
		}
	})
	v3 := v2.next(func(v *version) { v.write(5, 1); v.seeds[100*100] = zeroSeed })
	v4 := v3.next(func(v *version) { v.seeds[7], v.seeds[8] = 5, 7 })
	for name, key := range map[string]*Key{"plaintext-1": nil, "encrypted-1": testKey(t)} {
		dir := must(filepath.Abs(filepath.Join("testdata", name)))(t)
		if _, err := os.Stat(dir); *golden && err != nil {
			store := newMemory()
			r := create(t, store, key)
			for _, v := range []*version{v1, v2, v3} {
				copyOf(t, r, v)
			}
			check(t, forgetOlder(ctx, r, 2))
			must(r.Prune(ctx, PruneOptions{}))(t)
			r.packPages, r.workers = 1, 1
			_, err := r.on(stopAfter(store, 1)).Copy(ctx, v4, v4.options())
			wantError(t, err, errInjected)
			out := must(objstore.Open(objstore.Config{Address: dir}))(t)
			for name, data := range store.objects {
				check(t, out.Put(ctx, name, data))
			}
		}
		work := t.TempDir()
		check(t, os.CopyFS(work, os.DirFS(dir)))
		r := must(Open(ctx, must(objstore.Open(objstore.Config{Address: work}))(t), Options{Key: key, Plaintext: key == nil}))(t)
		copies := must(r.Verify(ctx, VerifyOptions{Medium: testMedium, ReadData: true}))(t).Copies
		if len(copies) != 2 || !bytes.Equal(copies[1].Metadata, v3.options().Metadata) || copies[1].Size != v3.Size() || !copies[1].Time.Equal(v3.options().Time) {
			t.Fatalf("%s has %+v", name, copies)
		}
		check(t, readChecked(t, must(r.NewReader(ctx, copies[1].ID, nil))(t), v3, 0, min(v3.pages, packPages)))
		if result := copyOf(t, r, v4); result.Base != v3.name || result.Resumed != PageSize {
			t.Errorf("%s: %+v", name, result)
		}
		check(t, allRestore(r, v1.history))
	}
}

func FuzzEnvelope(f *testing.F) {
	sealers := []*sealer{newSealer(nil), newSealer(testKey(f))}
	for _, s := range sealers {
		f.Add(must(s.seal(kindIndex, "name", []byte("body")))(f))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, s := range sealers {
			body, err := s.open(kindIndex, "name", data)
			if err == nil && string(body) != "body" || err != nil && !slices.ContainsFunc([]error{atoll.ErrCorrupt, atoll.ErrIdentity, atoll.ErrVersion}, func(kind error) bool { return errors.Is(err, kind) }) {
				t.Fatalf("%q, %v", body, err)
			}
		}
	})
}

func FuzzExtents(f *testing.F) {
	var seed extentEncoder
	pack := packRef{packID{7, 1}, 9, 1000}
	for _, e := range []extent{{3, 2, pack, 0}, {5, 1 << 40, packRef{}, 0}, {1 << 41, 7, pack, 2}} {
		seed.add(e)
	}
	f.Add(seed.data)
	decode := func(data []byte) (list []extent) {
		for d := (extentDecoder{data: data}); d.more(); {
			if e := d.next(); !d.bad {
				list = append(list, e)
			}
		}
		return list
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var again extentEncoder
		list := decode(data)
		for _, e := range list {
			if e.count == 0 || e.page < again.end || e.end() > maxPages {
				t.Fatalf("%+v after %d", e, again.end)
			}
			if again.add(e); !e.hole() {
				usage{}.add(e)
			}
		}
		if !slices.Equal(decode(again.data), list) {
			t.Fatalf("%+v does not survive encoding", list)
		}
	})
}

// Anybody can give a plaintext store valid checksums, so its contents must not crash a reader.
func FuzzStore(f *testing.F) {
	start := newMemory()
	r, v := create(f, start, nil), firstVersion(1).next(func(v *version) { v.pages, v.seeds = 9, map[uint64]uint64{2: 3, 3: 5, 5: zeroSeed, 8: 7} })
	id := copyOf(f, r, v).ID
	ref, index, pack := start.names(refsPrefix)[0], start.names(indexPrefix)[0], start.names(packsPrefix)[0]
	body := func(kind objectKind, name string) []byte {
		return must(r.sealer.open(kind, name, start.objects[name]))(f)
	}
	frames := start.objects[pack][must(r.sealer.envelopeSize(start.objects[pack]))(f):]
	for which, seed := range [][]byte{body(kindReference, ref), body(kindIndex, index), body(kindPack, pack), frames} {
		f.Add(uint8(which), seed)
	}
	f.Fuzz(func(t *testing.T, which uint8, data []byte) {
		store := start.clone()
		seal := func(kind objectKind, name string, body []byte) []byte {
			return must(r.sealer.seal(kind, name, body))(t)
		}
		switch which % 4 {
		case 0:
			store.set(ref, seal(kindReference, ref, data))
		case 1:
			store.set(index, seal(kindIndex, index, data))
		case 2:
			store.set(pack, append(seal(kindPack, pack, data), frames...))
		case 3:
			table := must(decodeTable(must(r.sealer.open(kindPack, pack, start.objects[pack]))(t)))(t)
			table.frames[0] = frame{0, len(data), checksum(data)}
			store.set(pack, append(seal(kindPack, pack, table.encode()), data...))
		}
		r := r.on(store)
		_, verifyErr := r.Verify(t.Context(), VerifyOptions{ReadData: true})
		_, restoreErr := r.Restore(t.Context(), id, failingSink{}, RestoreOptions{})
		if reader, err := r.NewReader(t.Context(), id, nil); err == nil {
			_ = reader.ReadAt(t.Context(), make([]byte, min(reader.from.record.Size, frameBytes)), 0) // It must not panic.
		}
		_, pruneErr := r.Prune(t.Context(), PruneOptions{})
		for _, err := range []error{verifyErr, restoreErr, pruneErr} {
			if err != nil {
				wantError(t, err, atoll.ErrCorrupt)
			}
		}
	})
}

func FuzzNames(f *testing.F) {
	m := newSealer(nil).mediumDir("m")
	f.Add(copyID{m, 1, 2}.name(stageCopy))
	f.Add(m.generationName(packID{1, 300}, 2, 3, 4))
	f.Add(m.blockName(runID{1, 1}, 2))
	f.Fuzz(func(t *testing.T, name string) {
		if found, ok := parseRef(objstore.Object{Name: name}); ok && must(parseCopyID(found.id.String()))(t).name(found.stage) != name {
			t.Fatalf("%+v", found)
		}
		if g, ok := m.parseGeneration(objstore.Object{Name: name}); ok && (name < m.packName(g.id) || name >= m.packName(g.id)+afterAll) {
			t.Fatalf("%+v", g)
		}
		m.parseBlock(name)
	})
}
