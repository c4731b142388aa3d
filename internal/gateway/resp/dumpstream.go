package resp

import (
	"encoding/binary"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The elements of a stream's dump: a letter, numbers, and byte strings behind their
// lengths. What belongs to a group follows it.
const (
	partState    = 's' // last ms and seq, highest deleted ms and seq, entries ever added
	partEntry    = 'e' // ms seq, names and values
	partGroup    = 'g' // last ms and seq, entries read + 1, name
	partConsumer = 'c' // when it was seen, name
	partDelivery = 'd' // ms seq, time, count, consumer
)

// packStream gives put the elements of a stream.
func packStream(tx *db.Tx, key []byte, put func([]byte)) {
	part := func(kind byte, nums []uint64, texts ...[]byte) {
		b := []byte{kind}
		for _, u := range nums {
			b = binary.AppendUvarint(b, u)
		}
		for _, t := range texts {
			b = append(binary.AppendUvarint(b, uint64(len(t))), t...)
		}
		put(b)
	}
	s, _ := tx.Entries(key, false)
	st := s.State()
	part(partState, []uint64{st.Last.Ms, st.Last.Seq, st.Gone.Ms, st.Gone.Seq, uint64(st.Added)})
	s.Each(db.StreamID{}, db.MaxStreamID(), false, func(id db.StreamID, fields [][]byte) bool {
		part(partEntry, []uint64{id.Ms, id.Seq}, fields...)
		return true
	})
	for _, g := range s.Groups() {
		part(partGroup, []uint64{g.Last.Ms, g.Last.Seq, uint64(g.Read + 1)}, g.Name)
		for _, m := range g.Consumers() {
			part(partConsumer, []uint64{uint64(m.Seen)}, m.Name)
		}
		g.Deliveries(db.StreamID{}, db.MaxStreamID(), func(id db.StreamID, d db.Delivery) bool {
			part(partDelivery, []uint64{id.Ms, id.Seq, uint64(d.Time), uint64(d.Count)}, d.Consumer)
			return true
		})
	}
}

// streamPart is an element that was read.
type streamPart struct {
	kind  byte
	nums  [5]uint64
	texts [][]byte
}

func (p *streamPart) id() db.StreamID { return db.StreamID{Ms: p.nums[0], Seq: p.nums[1]} }

// readPart reads an element of a stream's dump; false if it is none.
func readPart(b []byte) (p streamPart, ok bool) {
	nums, texts := map[byte]int{partState: 5, partEntry: 2, partGroup: 3, partConsumer: 1, partDelivery: 4}, 1
	if len(b) == 0 || nums[b[0]] == 0 {
		return p, false
	}
	p.kind = b[0]
	b = b[1:]
	for i := range nums[p.kind] {
		u, n := binary.Uvarint(b)
		if n <= 0 || i > 1 && u > 1<<62 && p.kind != partState {
			return p, false
		}
		p.nums[i], b = u, b[n:]
	}
	for len(b) > 0 {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return p, false
		}
		p.texts, b = append(p.texts, b[n:n+int(size)]), b[n+int(size):]
	}
	switch p.kind {
	case partState:
		texts = 0
	case partEntry:
		return p, len(p.texts) > 0 && len(p.texts)%2 == 0
	}
	return p, len(p.texts) == texts
}

// unpackStream reads the elements of a stream into a function that makes it; nil if they
// are none.
func unpackStream(elements [][]byte) func(tx *db.Tx, key []byte) {
	parts := make([]streamPart, len(elements))
	var last db.StreamID
	grouped := false
	for i, e := range elements {
		p, ok := readPart(e)
		if !ok || (i == 0) != (p.kind == partState) {
			return nil
		}
		switch parts[i] = p; p.kind {
		case partEntry:
			if grouped || p.id().Compare(last) <= 0 || p.id().Compare(parts[0].id()) > 0 {
				return nil
			}
			last = p.id()
		case partGroup:
			grouped = true
		case partConsumer, partDelivery:
			if !grouped {
				return nil
			}
		}
	}
	if len(parts) == 0 || parts[0].nums[4] > 1<<62 {
		return nil
	}
	return func(tx *db.Tx, key []byte) { makeStream(tx, key, parts) }
}

func makeStream(tx *db.Tx, key []byte, parts []streamPart) {
	spiller := tx.Spiller()
	s, err := tx.Entries(key, true)
	if err != nil {
		return // it was cleared before
	}
	var g *db.Group
	for _, p := range parts[1:] {
		spiller.Step()
		switch p.kind {
		case partEntry:
			s.Add(p.id(), p.texts)
		case partGroup:
			if g = s.Group(p.texts[0]); g == nil {
				g = s.NewGroup(p.texts[0], p.id(), int64(p.nums[2])-1)
			}
		case partConsumer:
			if g.Consumer(p.texts[0]) == nil {
				g.Keep(&db.Consumer{Name: p.texts[0], Seen: int64(p.nums[0])})
			}
		case partDelivery:
			if g.Consumer(p.texts[0]) != nil {
				g.Deliver(p.id(), db.Delivery{Consumer: p.texts[0], Time: int64(p.nums[2]), Count: int64(p.nums[3])})
			}
		}
	}
	n := parts[0].nums
	s.SetState(db.StreamState{Last: db.StreamID{Ms: n[0], Seq: n[1]}, Gone: db.StreamID{Ms: n[2], Seq: n[3]}, Added: int64(n[4])})
}
