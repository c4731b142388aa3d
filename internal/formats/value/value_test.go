package value

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

type pair struct {
	Score  int64  `json:"score"`
	Member string `json:"member"`
	Hidden int    `json:"-"`
}

func TestRoundTrip(t *testing.T) {
	tiertest.Standard(t)
	when := time.Date(2024, 5, 6, 7, 8, 9, 10, time.UTC)
	for _, x := range []any{
		nil, true, int64(math.MaxInt64), int64(math.MinInt64), 1.0, -0.5, 1e300, math.Inf(1), "", "a\"<é中", []byte{0, 255}, when,
		[]any{}, []any{int64(1), []any{nil}}, map[string]any{"Key": "kept", "$b": []byte("x")},
	} {
		text, err := Marshal(x)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Unmarshal(text)
		if err != nil || !reflect.DeepEqual(got, x) {
			t.Errorf("%#v became %s, then %#v, %v", x, text, got, err)
		}
		x = []any{x, map[string]any{"long": bytes.Repeat([]byte{7}, 600)}, bytes.Repeat([]byte{8}, 5000), x}
		if text, err = Pack(x); err != nil {
			t.Fatal(err)
		}
		if got, err := Unpack(text); err != nil || !reflect.DeepEqual(got, x) {
			t.Errorf("%#v was packed as %q, then %#v, %v", x, text, got, err)
		}
	}
	if text, err := Marshal(pair{7, "a", 1}); err != nil || !bytes.Contains(text, []byte(`"score":7`)) || bytes.Contains(text, []byte("Hidden")) {
		t.Errorf("struct: %s %v", text, err)
	}
	if text, _ := Marshal("\xff"); string(text) != `{"$bytes":"/w=="}` {
		t.Errorf("text that is no UTF-8: %s", text)
	}
}

func TestAssign(t *testing.T) {
	var (
		n    int32
		u    uint64
		s    string
		list []string
		p    *pair
		raw  []byte
		m    map[string]int
	)
	for _, c := range []struct {
		dst, from, want any
	}{
		{&n, int64(5), int32(5)}, {&n, 5.0, int32(5)}, {&n, "", int32(0)}, {&n, "12", int32(12)}, {&n, nil, int32(0)},
		{&u, int64(9), uint64(9)}, {&s, int64(9), "9"}, {&s, []byte("x"), "x"},
		{&list, []any{"a", int64(1)}, []string{"a", "1"}}, {&raw, "x", []byte("x")},
		{&p, map[string]any{"Score": int64(3), "member": "m"}, &pair{Score: 3, Member: "m"}},
		{&m, map[string]any{"a": int64(1)}, map[string]int{"a": 1}},
	} {
		err := Assign(c.dst, c.from)
		if got := reflect.ValueOf(c.dst).Elem().Interface(); err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%#v became %#v, %v", c.from, got, err)
		}
	}
	for _, c := range []struct{ dst, from any }{
		{&n, int64(1) << 40}, {&n, 1.5}, {&n, "x"}, {&u, int64(-1)}, {&s, []any{}}, {&list, "a"}, {&p, int64(1)}, {&m, []any{}},
	} {
		if err := Assign(c.dst, c.from); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%#v into %T: %v", c.from, c.dst, err)
		}
	}
}

// No packed value leads out of its bytes.
func FuzzUnpack(f *testing.F) {
	whole, err := Pack([]any{"x", bytes.Repeat([]byte("ab"), 400)})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add(whole[:len(whole)-1])
	f.Add([]byte("\x00\x00\x00\x10{\"$raw\": \"1:99\"}"))
	f.Fuzz(func(t *testing.T, b []byte) {
		x, err := Unpack(b)
		if err != nil {
			return
		}
		if _, err := Pack(x); err != nil {
			t.Errorf("%q was read as %#v: %v", b, x, err)
		}
	})
}

func FuzzUnmarshal(f *testing.F) {
	f.Add([]byte(`[1,2.5,"a",{"$bytes":"/w=="},{"$time":"2024-01-01T00:00:00Z"},null]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		x, err := Unmarshal(text)
		if err != nil {
			return
		}
		again, err := Marshal(x)
		if err != nil {
			t.Fatal(err)
		}
		if y, err := Unmarshal(again); err != nil || !reflect.DeepEqual(x, y) {
			t.Fatalf("%s became %s: %v", text, again, err)
		}
	})
}
