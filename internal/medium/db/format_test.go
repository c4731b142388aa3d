package db

import (
	"bytes"
	"encoding/hex"
	"os"
	"strings"
	"testing"
)

// golden has a row of each kind, as version 1 writes them.
var golden = []row{
	{kind: String, seq: 7, val: Value("\x001")},
	{kind: String, seq: 300, expire: 1 << 40, val: Value("\x01text")},
	{kind: List, seq: 8, id: 5, count: 3, head: -2},
	{kind: Hash, seq: 9, id: 6, count: 1},
	{kind: Set, seq: 10, id: 1 << 33, count: 1 << 34},
	{kind: ZSet, seq: 11, id: 7, count: 2, expire: 5},
	{kind: Stream, seq: 12, id: 8, stream: &StreamState{Last: StreamID{1 << 40, 3}, Gone: StreamID{5, 1}, Added: 9, groups: 2}},
	{kind: String, seq: 13, id: 9, count: 1 << 20, val: Value("\x01")},
}

// Rows are written as they were, and read for ever.
func TestGoldenRows(t *testing.T) {
	var b strings.Builder
	for _, w := range golden {
		b.WriteString(hex.EncodeToString(w.append(nil)) + "\n")
	}
	const path = "testdata/v1.rows"
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(want) != b.String() {
		t.Errorf("rows are written as\n%sfor ever it is\n%s", b.String(), want)
	}
	for i, line := range strings.Fields(string(want)) {
		p, err := hex.DecodeString(line)
		if err != nil {
			t.Fatal(err)
		}
		w, err := decodeRow(p)
		if err != nil || !bytes.Equal(w.append(nil), p) || w.kind != golden[i].kind || w.count != golden[i].count {
			t.Errorf("row %d: %+v, %v", i, w, err)
		}
	}
}

// A damaged row is an error, and what is read is written the same.
func FuzzRow(f *testing.F) {
	for _, w := range golden {
		f.Add(w.append(nil))
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		w, err := decodeRow(p)
		if err != nil {
			return
		}
		again, err := decodeRow(w.append(nil))
		if err != nil || again.kind != w.kind || again.seq != w.seq || again.count != w.count || !bytes.Equal(again.val, w.val) {
			t.Errorf("%+v became %+v, %v", w, again, err)
		}
		decodeCounters(p)
	})
}

// Scores sort as their numbers do, and come back.
func TestScores(t *testing.T) {
	floats := []float64{-1e308, -2, -1.5, 0, 1e-300, 1, 2.5, 1e308}
	for i, f := range floats {
		s := FloatScore(f)
		if s.Float() != f || i > 0 && s <= FloatScore(floats[i-1]) {
			t.Errorf("%v: %v", f, s.Float())
		}
	}
	for _, i := range []int64{-1 << 63, -1, 0, 1<<53 + 1, 1<<63 - 1} {
		if IntScore(i).Int() != i || IntScore(i) <= IntScore(-1<<63) != (i == -1<<63) {
			t.Errorf("%d: %d", i, IntScore(i).Int())
		}
	}
}
