package mimei

import (
	"math"
	"reflect"
	"testing"
	"time"
)

// What clients send, byte for byte.
func TestHproseValues(t *testing.T) {
	when := time.Date(2024, 5, 6, 7, 8, 9, 120_000_000, time.UTC)
	for text, want := range map[string]any{
		`7`: int64(7), `i-12;`: int64(-12), `l9223372036854775807;`: int64(math.MaxInt64), `d1.5;`: 1.5,
		`d1734460000000;`: int64(1734460000000), `n`: nil, `t`: true, `e`: "", `u中`: "中", `s2"é中"`: "é中", `s2"😀"`: "😀",
		`b3"a"b"`: []byte(`a"b`), `b""`: []byte{}, `D20240506T070809.120Z`: when, `D20240506Z`: when.Truncate(24 * time.Hour),
		`a{}`: []any{}, `a2{1s2"ab"}`: []any{int64(1), "ab"}, `m1{s4"name"s1"x"}`: map[string]any{"name": "x"},
		`a2{s2"ab"r1;}`: []any{"ab", "ab"},
		`c4"Pair"2{s5"score"s6"member"}o0{5s2"ab"}`: map[string]any{"score": int64(5), "member": "ab"},
	} {
		u := &unpacker{b: []byte(text)}
		if got := u.value(); u.err != nil || len(u.b) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is %#v (%v, %d bytes left), want %#v", text, got, u.err, len(u.b), want)
		}
		p := &packer{}
		p.value(want)
		u = &unpacker{b: p.Bytes()}
		if got := u.value(); u.err != nil || len(u.b) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%#v was written as %s and read as %#v, %v", want, p.Bytes(), got, u.err)
		}
	}
	for _, text := range []string{``, `s5"ab"`, `a9{1}`, `a99999999{`, `b7"`, `r0;`, `o0{}`, `x`, `i12`, `d1x;`, `m1{1}`, `D2024;`, `a1{r0;}`} {
		if u := (&unpacker{b: []byte(text)}); u.value() != nil || u.err == nil {
			if u.err == nil {
				t.Errorf("%q was read", text)
			}
		}
	}
}

func FuzzHprose(f *testing.F) {
	f.Add([]byte(`a3{s2"ab"m1{u1b2"xy"}r1;}`))
	f.Add([]byte(`c4"Pair"2{s5"score"s6"member"}o0{5s2"ab"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		u := &unpacker{b: text}
		x := u.value()
		if u.err != nil {
			return
		}
		p := &packer{}
		p.value(x)
		u = &unpacker{b: p.Bytes()}
		if u.value(); u.err != nil {
			t.Fatalf("%q was written as %q: %v", text, p.Bytes(), u.err)
		}
	})
}
