package db

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// countingReader counts the records that iterators come to.
type countingReader struct {
	reader
	records int
}

func (c *countingReader) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	o.SkipPoint = func([]byte) bool { c.records++; return false }
	return c.reader.NewIter(o)
}

// With many overdue fields, counting and drawing fields reads neither all of those nor the whole
// hash each time, and stays right while time passes and fields come and go.
func TestBacklogIsNotReadAgain(t *testing.T) {
	const fields, first = 12000, 2000 // Field i expires at first+i.
	d, key, rng := timedHash(t), []byte("large"), rand.New(rand.NewPCG(1, 2))
	name := func(i int64) []byte { return strconv.AppendInt(nil, i, 10) }
	tx := d.Enter() // Holding the transaction keeps the sweeper out.
	defer tx.Leave()
	for i := range int64(fields) {
		if _, err := tx.HSetUntil(key, name(i), Raw(name(i)), first+i); err != nil {
			t.Fatal(err)
		}
	}
	counter := &countingReader{reader: tx.base}
	tx.base = counter
	defer func() { tx.base = counter.reader }()
	for round := range int64(8) {
		gone := 5000 + 100*round
		tx.Unit()
		tx.now = first + gone - 1
		_, deleted := tx.HDel(key, name(fields-1-round))
		_, prolonged := tx.HExpire(key, name(9000+round), 1<<40)
		tx.apply(false)
		tx.forget()
		tx.Unit()
		counter.records = 0
		n, err := tx.Len(Hash, key)
		if err := errors.Join(err, deleted, prolonged); err != nil || n != fields-gone-round-1 {
			t.Fatalf("round %d: %d fields, %v", round, n, err)
		}
		if round > 0 && counter.records > 2*rankFar {
			t.Errorf("round %d: Len reads %d records", round, counter.records)
		}
		counter.records = 0
		names, values, err := tx.Random(Hash, key, 3, rng)
		if round > 0 && counter.records > 3*rankFar {
			t.Errorf("round %d: Random reads %d records", round, counter.records)
		}
		var drawn []string
		for j, field := range names {
			if i, _ := ParseInt(field); i >= gone && string(values[j].Text()) == string(field) {
				drawn = append(drawn, string(field))
			}
		}
		if err != nil || !slices.IsSorted(drawn) || len(slices.Compact(drawn)) != 3 {
			t.Errorf("round %d: Random gives %q, %v", round, names, err)
		}
	}
	if tx.Del(Hash, key); len(d.ranks) > 0 {
		t.Errorf("%d ranks outlive the hash", len(d.ranks))
	}
}
