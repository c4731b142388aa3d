package service

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

func testDatabase(t testing.TB, split bool, fill func(*db.Tx) error) *db.DB {
	t.Helper()
	d, err := db.OpenMemory(db.Options{Split: split})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	if err := d.Update(t.Context(), fill); err != nil {
		t.Fatal(err)
	}
	return d
}

func browse[Q, R any](t *testing.T, d *db.DB, read func(*db.Tx, bool, *Q) (*R, error), q *Q) (r *R, err error) {
	err = d.View(t.Context(), func(tx *db.Tx) (err error) {
		r, err = read(tx, d.Split(), q)
		return err
	})
	return r, err
}

// allKeys follows the cursors, and returns "type name" of each key.
func allKeys(t *testing.T, d *db.DB, q *atollv1.ListKeysRequest) (keys []string, pages int) {
	t.Helper()
	for pages = 1; pages < 100; pages++ {
		r, err := browse(t, d, listKeys, q)
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range r.Keys {
			keys = append(keys, fmt.Sprintf("%s %s", k.Type, k.Key))
		}
		if q.Cursor = r.Cursor; len(q.Cursor) == 0 {
			break
		}
	}
	return keys, pages
}

func TestListKeysInPages(t *testing.T) {
	long := strings.Repeat("l", maxShownKey)
	fill := func(tx *db.Tx) error {
		for _, name := range []string{"", "a", "a\x00", "ab", long, long + "1", long + "2", "\xff\xfe"} {
			tx.Set([]byte(name), db.Raw([]byte("v")), false)
		}
		_, err := tx.SAdd([]byte("aa"), []byte("m"))
		return err
	}
	unified, split := testDatabase(t, false, fill), testDatabase(t, true, fill)
	cut := "string " + long
	for _, c := range []struct {
		d                      *db.DB
		prefix, contains, kind string
		want                   []string
	}{
		{d: unified, want: []string{"string ", "string a", "string a\x00", "set aa", "string ab", cut, cut, cut, "string \xff\xfe"}},
		{d: split, want: []string{"string ", "string a", "string a\x00", "string ab", cut, cut, cut, "string \xff\xfe", "set aa"}},
		{d: unified, prefix: "a", want: []string{"string a", "string a\x00", "set aa", "string ab"}},
		{d: split, prefix: "a", want: []string{"string a", "string a\x00", "string ab", "set aa"}},
		{d: unified, kind: "set", want: []string{"set aa"}},
		{d: split, kind: "string", prefix: "a", want: []string{"string a", "string a\x00", "string ab"}},
		{d: unified, contains: "\xfe", want: []string{"string \xff\xfe"}},
		{d: unified, prefix: "none"},
	} {
		for _, limit := range []int32{1, 2, 3, 8, 0} {
			got, _ := allKeys(t, c.d, &atollv1.ListKeysRequest{Prefix: []byte(c.prefix), Contains: []byte(c.contains), Type: c.kind, Limit: limit})
			if !slices.Equal(got, c.want) {
				t.Errorf("split %v, %q %q %q, by %d: %.20q", c.d.Split(), c.prefix, c.contains, c.kind, limit, got)
			}
		}
	}
}

func TestSearchForKeysIsBounded(t *testing.T) {
	d := testDatabase(t, false, func(tx *db.Tx) error {
		for i := range maxPageScan + 1 {
			tx.Set(fmt.Appendf(nil, "%05d", i), db.Raw(nil), false)
		}
		return nil
	})
	if got, pages := allKeys(t, d, &atollv1.ListKeysRequest{Contains: []byte("10000")}); pages != 2 || !slices.Equal(got, []string{"string 10000"}) {
		t.Errorf("%q in %d pages", got, pages)
	}
}

// largeValue is longer than two pages of a string, and no text.
var largeValue = bytes.Repeat([]byte("\x00\xffabc"), 30_000)

// everyType makes a key of each type that is named after it.
func everyType(tx *db.Tx) error {
	tx.Set([]byte("string"), db.Raw(largeValue), false)
	tx.Expire(db.String, []byte("string"), 1<<62)
	stream, err := tx.Entries([]byte("stream"), true)
	for i, text := range []string{"c", "b", "a"} {
		name, value := []byte(text), db.Raw([]byte(text+text))
		_, errList := tx.Push([]byte("list"), false, value)
		_, errHash := tx.HSet([]byte("hash"), name, value)
		_, errSet := tx.SAdd([]byte("set"), name)
		_, errSorted := tx.ZPut([]byte("zset"), name, db.FloatScore(float64(i)*1000000.5), 0)
		err = errors.Join(err, errList, errHash, errSet, errSorted)
		stream.Add(db.StreamID{Ms: 7, Seq: uint64(i)}, [][]byte{name, value.Text()})
	}
	_, errLarge := tx.HSet([]byte("large"), []byte("f"), db.Raw(largeValue))
	return errors.Join(err, errLarge)
}

func TestGetKeyInPages(t *testing.T) {
	d := testDatabase(t, false, everyType)
	for key, want := range map[string]string{
		"string": string(largeValue), "list": "0=cc 1=bb 2=aa ", "hash": "a=aa b=bb c=cc ", "set": "a= b= c= ", "zset": "c=0 b=1000000.5 a=2000001 ",
		"stream": "7-0= c=cc 7-1= b=bb 7-2= a=aa ", "large": "f=" + string(largeValue[:maxShownElement]) + " ",
	} {
		for _, limit := range []int32{1, 2, 3} {
			got, q := "", &atollv1.GetKeyRequest{Key: []byte(key), Limit: limit}
			for range 4 {
				r, err := browse(t, d, getKey, q)
				if err == nil {
					_, err = protojson.Marshal(r)
				}
				if err != nil || len(r.Elements) > int(limit) || len(r.Value) > stringPageBytes {
					t.Fatalf("%s by %d: %d elements, %d bytes, %v", key, limit, len(r.GetElements()), len(r.GetValue()), err)
				}
				got += string(r.Value)
				for _, e := range r.Elements {
					for _, e := range append([]*atollv1.KeyElement{e}, e.Fields...) {
						got += fmt.Sprintf("%s=%s ", e.Name, e.Value)
					}
				}
				if q.Cursor = r.Cursor; len(q.Cursor) == 0 {
					break
				}
			}
			if got != want || len(q.Cursor) > 0 {
				t.Errorf("%s by %d: %.60q, cursor %x", key, limit, got, q.Cursor)
			}
		}
	}
	r, err := browse(t, d, getKey, &atollv1.GetKeyRequest{Key: []byte("large")})
	if err != nil || r.Key.Type != "hash" || r.Key.Length != 1 || r.Elements[0].ValueBytes != int64(len(largeValue)) {
		t.Errorf("sizes: %v, %v", r.GetKey(), err)
	}
}

func TestBadRequestsForKeys(t *testing.T) {
	d, list := testDatabase(t, false, everyType), []byte("list")
	for want, requests := range map[error][]*atollv1.GetKeyRequest{
		atoll.ErrNotExist: {{Key: []byte("none")}, {Key: list, Type: "hash"}},
		atoll.ErrInvalid: {
			{Key: list, Type: "none"}, {Key: list, Limit: -1}, {Key: list, Limit: maxPageItems + 1}, {Key: list, Cursor: []byte{9, 0}},
			{Key: list, Cursor: cursor{kind: db.Hash}.encode()}, {Key: []byte("stream"), Cursor: cursor{kind: db.Stream, name: list}.encode()},
		},
	} {
		for _, q := range requests {
			if _, err := browse(t, d, getKey, q); !errors.Is(err, want) {
				t.Errorf("%v: %v, want %v", q, err, want)
			}
		}
	}
}

// No cursor harms a database.
func FuzzKeyCursor(f *testing.F) {
	d := testDatabase(f, false, everyType)
	for kind := db.None; kind <= db.Stream; kind++ {
		f.Add(kind.String(), cursor{kind: kind, number: 1<<62 - 1}.encode())
		f.Add(kind.String(), cursor{kind, 2, []byte("b")}.encode())
	}
	f.Fuzz(func(t *testing.T, key string, cursor []byte) {
		_, errList := browse(t, d, listKeys, &atollv1.ListKeysRequest{Cursor: cursor})
		_, errGet := browse(t, d, getKey, &atollv1.GetKeyRequest{Key: []byte(key), Cursor: cursor})
		for _, err := range []error{errList, errGet, d.Err()} {
			if err != nil && !errors.Is(err, atoll.ErrInvalid) && !errors.Is(err, atoll.ErrNotExist) {
				t.Fatal(err)
			}
		}
	})
}
