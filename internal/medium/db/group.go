package db

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Group is a group of consumers of a stream during a turn. What is changed in its fields
// counts after Save.
type Group struct {
	Name    []byte
	Last    StreamID // the last entry that was delivered
	Read    int64    // entries delivered, with those before the group; -1 if nobody knows
	Pending int64    // entries delivered and not acknowledged

	s  *Entries
	id uint64 // its own, under which its consumers and what is pending lie
}

// Consumer is a member of a group.
type Consumer struct {
	Name    []byte
	Seen    int64 // when it last asked for something, in ms since 1970
	Pending int64 // entries that it has not acknowledged
}

// Delivery is an entry that was delivered and not acknowledged.
type Delivery struct {
	Consumer []byte
	Time     int64 // of the last delivery, in ms since 1970
	Count    int64 // deliveries
}

func (s *Entries) groupRec(name []byte) *rec {
	return s.tx.element(s.r.row, append([]byte{ofGroup}, name...))
}

// Group returns a group by name, nil if there is none.
func (s *Entries) Group(name []byte) *Group { return s.group(name, s.groupRec(name).val) }

func (s *Entries) group(name, val []byte) *Group {
	if val == nil {
		return nil
	}
	c := cutter{b: val}
	g := &Group{Name: name, s: s, id: c.uvarint(), Last: StreamID{c.uvarint(), c.uvarint()}, Read: c.varint(), Pending: c.varint()}
	if c.bad {
		s.tx.db.fail(fmt.Errorf("group %q of a stream: %w", name, atoll.ErrCorrupt))
	}
	return g
}

// NewGroup makes a group that begins after an entry. There must be none of that name.
func (s *Entries) NewGroup(name []byte, last StreamID, read int64) *Group {
	s.tx.counters.seq++
	g := &Group{Name: name, Last: last, Read: read, s: s, id: s.tx.counters.seq}
	g.Save()
	s.r.row.stream.groups++
	s.tx.touch(s.r)
	s.tx.event('t', "xgroup-create", s.r)
	return g
}

// Save writes the group's fields.
func (g *Group) Save() {
	v := binary.AppendUvarint(nil, g.id)
	v = binary.AppendUvarint(binary.AppendUvarint(v, g.Last.Ms), g.Last.Seq)
	g.s.tx.put(g.s.groupRec(g.Name), binary.AppendVarint(binary.AppendVarint(v, g.Read), g.Pending))
	g.s.tx.checkWear(g.s.r, g.Name, g.id, g.Pending)
}

// Drop removes the group.
func (g *Group) Drop() {
	g.litter()
	g.s.tx.del(g.s.groupRec(g.Name))
	g.s.r.row.stream.groups--
	g.s.tx.touch(g.s.r)
	g.s.tx.event('t', "xgroup-destroy", g.s.r)
}

// litter has the sweeper remove what lies under the group's id.
func (g *Group) litter() { g.s.tx.litter(g.id, Stream, g.Pending+1) }

// GroupCount returns how many groups there are.
func (s *Entries) GroupCount() int64 { return s.r.row.groups() }

// Groups returns all groups in the order of their names.
func (s *Entries) Groups() []*Group {
	for range s.r.row.stream.groups {
		s.tx.Hold(recCost)
	}
	return s.groups()
}

// groups is Groups for work that must not be aborted.
func (s *Entries) groups() (list []*Group) {
	if s.r.row.stream.groups > 0 {
		s.tx.eachNamed(s.r.row.id, func(name, val []byte) { list = append(list, s.group(name, val)) })
	}
	return list
}

// eachNamed walks over the groups of a stream or the consumers of a group. fn may keep
// what it is given.
func (tx *Tx) eachNamed(in uint64, fn func(name, val []byte)) {
	it := tx.walkNames(append(collection(nil, prefixElement, in), ofGroup), Bound{}, Bound{}, false)
	defer it.close()
	for it.next() {
		fn(append([]byte{}, it.key[10:]...), append([]byte{}, it.val...))
	}
}

func (g *Group) rec(kind byte, name []byte) *rec {
	tx := g.s.tx
	tx.key = append(append(collection(tx.key[:0], prefixElement, g.id), kind), name...)
	return tx.load(tx.key)
}

// Consumer returns a consumer by name, nil if there is none.
func (g *Group) Consumer(name []byte) *Consumer { return g.consumer(name, g.rec(ofGroup, name).val) }

func (g *Group) consumer(name, val []byte) *Consumer {
	if val == nil {
		return nil
	}
	c := cutter{b: val}
	m := &Consumer{Name: name, Seen: c.varint(), Pending: c.varint()}
	if c.bad {
		g.s.tx.db.fail(fmt.Errorf("consumer %q of a stream: %w", name, atoll.ErrCorrupt))
	}
	return m
}

// Keep writes a consumer, which may be new.
func (g *Group) Keep(m *Consumer) {
	r := g.rec(ofGroup, m.Name)
	if r.val == nil {
		g.s.tx.event('t', "xgroup-createconsumer", g.s.r)
	}
	g.s.tx.put(r, binary.AppendVarint(binary.AppendVarint(nil, m.Seen), m.Pending))
}

// Consumers returns all consumers in the order of their names.
func (g *Group) Consumers() (list []*Consumer) {
	g.s.tx.eachNamed(g.id, func(name, val []byte) {
		g.s.tx.Hold(len(name))
		list = append(list, g.consumer(name, val))
	})
	return list
}

// ConsumerCount returns how many consumers there are.
func (g *Group) ConsumerCount() (n int64) {
	g.s.tx.eachNamed(g.id, func(_, _ []byte) { n++ })
	return n
}

// DropConsumer removes a consumer with what it has not acknowledged.
func (g *Group) DropConsumer(m *Consumer) {
	var ids []StreamID
	g.DeliveriesTo(m, StreamID{}, MaxStreamID(), func(id StreamID, _ Delivery) bool {
		g.s.tx.Hold(0)
		ids = append(ids, id)
		return true
	})
	for _, id := range ids {
		g.updateIndex(m.Name, id, -1)
		g.s.tx.del(g.rec(ofEntry, id.append(nil)))
	}
	g.Pending -= int64(len(ids))
	g.Save()
	g.s.tx.del(g.rec(ofGroup, m.Name))
	g.s.tx.event('t', "xgroup-delconsumer", g.s.r)
}

// Delivery returns what is known of an entry that was delivered and not acknowledged.
func (g *Group) Delivery(id StreamID) (d Delivery, ok bool) {
	val := bytes.Clone(g.s.tx.peekElement(&row{id: g.id}, id.append([]byte{ofEntry})))
	if val == nil {
		return d, false
	}
	return g.delivery(val), true
}

func (g *Group) delivery(val []byte) Delivery {
	c := cutter{b: val}
	d := Delivery{Time: c.varint(), Count: c.varint()}
	if d.Consumer = c.b; c.bad {
		g.s.tx.db.fail(fmt.Errorf("delivery in group %q: %w", g.Name, atoll.ErrCorrupt))
	}
	return d
}

// Deliver notes that an entry was delivered. Another consumer that had it has it no more.
func (g *Group) Deliver(id StreamID, d Delivery) {
	r := g.rec(ofEntry, id.append(nil))
	had := ""
	if r.val != nil {
		had = string(g.delivery(r.val).Consumer)
	}
	fresh := r.val == nil
	val := binary.AppendVarint(binary.AppendVarint(make([]byte, 0, 16+len(d.Consumer)), d.Time), d.Count)
	g.s.tx.put(r, append(val, d.Consumer...))
	if fresh {
		g.Pending++
		g.Save()
	} else if had == string(d.Consumer) {
		return
	} else {
		g.owns([]byte(had), id, -1)
	}
	g.owns(d.Consumer, id, 1)
}

func (g *Group) owns(name []byte, id StreamID, by int64) {
	g.updateIndex(name, id, by)
	if m := g.Consumer(name); m != nil {
		m.Pending += by
		g.Keep(m)
	}
}

// Ack acknowledges an entry and reports whether that was missing.
func (g *Group) Ack(id StreamID) bool {
	r := g.rec(ofEntry, id.append(nil))
	if r.val == nil {
		return false
	}
	g.owns(g.delivery(r.val).Consumer, id, -1)
	g.s.tx.del(r)
	g.Pending--
	g.Save()
	return true
}

// Deliveries calls fn for what is not acknowledged from one id to another, both
// included, until it returns false. fn must not change anything, nor keep the name.
func (g *Group) Deliveries(from, to StreamID, fn func(id StreamID, d Delivery) bool) {
	g.s.tx.eachID(g.id, from, to, false, func(id StreamID, val []byte) bool { return fn(id, g.delivery(val)) })
}
