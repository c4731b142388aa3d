package db

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func queueMember(i int) []byte { return fmt.Appendf(nil, "%06d", i) }

// addRanked adds members to the sorted set z, and asks for a rank.
func addRanked(tx *Tx, from, to int) int64 {
	for i := from; i < to; i++ {
		_, _ = tx.ZPut([]byte("z"), queueMember(i), Score(i), 0)
	}
	tx.Unit()
	rank, _, _ := tx.ZRank([]byte("z"), queueMember(to-1), false)
	return rank
}

// The keys of the format and the counters are shorter than a collection's prefix.
func TestShortKeysBesideRanks(t *testing.T) {
	tx := openForGaps(t)
	addRanked(tx, 0, rankFar+1)
	if _, err := tx.Entries([]byte("first stream"), true); err != nil {
		t.Fatal(err)
	}
	tx.clearAll()
}

func TestRanksOfQueueStaySmall(t *testing.T) {
	const length = 1100
	tx := openForGaps(t)
	addRanked(tx, 0, length)
	for end := length; end < 6*length; end += length {
		if rank := addRanked(tx, end, end+length); rank != 2*length-1 {
			t.Fatalf("the last member has rank %d", rank)
		}
		for i := end - length; i < end; i++ {
			_, _ = tx.ZRem([]byte("z"), queueMember(i))
		}
	}
	if n := len(tx.ranksOf(prefixScore, tx.find(0, []byte("z")).row).n); n > 3*length/rankBlock {
		t.Errorf("the ranks have %d blocks", n)
	}
}

func TestRollbackKeepsOtherRanks(t *testing.T) {
	tx := openForGaps(t)
	want := addRanked(tx, 1, 2*rankFar)
	for _, key := range []string{"other", "z"} {
		_ = tx.Whole(func() error {
			_, _ = tx.ZPut([]byte(key), queueMember(0), 0, 0)
			return errors.ErrUnsupported
		})
		before := tx.work
		if rank := addRanked(tx, 2*rankFar, 2*rankFar); rank != want {
			t.Errorf("after a change of %s, the rank is %d, want %d", key, rank, want)
		}
		if key == "other" && tx.work-before > rankFar {
			t.Error("the ranks were built again")
		}
	}
}

// Entries are delivered, claimed and acknowledged in units of which some are rolled back. Those of each consumer are
// the ones that a scan finds, whether the index fits or not.
func TestDeliveriesByConsumer(t *testing.T) {
	rng := rand.New(rand.NewPCG(tiertest.Seed(t), 0))
	for entries, fits := range map[uint64]bool{800: true, 1500: false} {
		tx := openForGaps(t)
		tx.db.memory.records = 0
		group := func() *Group { s, _ := tx.Entries([]byte("s"), false); return s.Group(nil) }
		anyID := func() StreamID { return StreamID{Ms: rng.Uint64N(entries)} }
		anyConsumer := func(g *Group) *Consumer {
			name := queueMember(rng.IntN(100))
			if g.Consumer(name) == nil {
				g.Keep(&Consumer{Name: name})
			}
			return g.Consumer(name)
		}
		s, _ := tx.Entries([]byte("s"), true)
		g := s.NewGroup(nil, StreamID{}, 0)
		for i := range entries {
			g.Deliver(StreamID{Ms: i}, Delivery{Consumer: anyConsumer(g).Name})
		}
		indexed := false
		for round := range 60 {
			_ = tx.Whole(func() error {
				g := group()
				g.Ack(anyID())
				for range 30 {
					g.Deliver(anyID(), Delivery{Consumer: anyConsumer(g).Name})
				}
				if round%10 == 0 {
					g.DropConsumer(anyConsumer(g))
				}
				wantDeliveries(t, g, anyConsumer(g), StreamID{}, MaxStreamID())
				wantDeliveries(t, g, anyConsumer(g), anyID(), anyID())
				if g.index() != nil && tx.db.pending.keys != g.Pending {
					t.Fatalf("%d of %d entries are indexed", tx.db.pending.keys, g.Pending)
				}
				indexed = indexed || g.index() != nil
				return []error{nil, nil, errors.ErrUnsupported}[round%3]
			})
		}
		g = group()
		wantDeliveries(t, g, anyConsumer(g), StreamID{}, MaxStreamID())
		g.Drop()
		if indexed != fits || tx.db.pending.keys != 0 {
			t.Errorf("%d entries: indexed %v, and %d keys outlive the group", entries, indexed, tx.db.pending.keys)
		}
	}
}

func wantDeliveries(t *testing.T, g *Group, m *Consumer, from, to StreamID) {
	t.Helper()
	var have, want []StreamID
	g.DeliveriesTo(m, from, to, func(id StreamID, _ Delivery) bool { have = append(have, id); return true })
	g.Deliveries(from, to, func(id StreamID, d Delivery) bool {
		if slices.Equal(d.Consumer, m.Name) {
			want = append(want, id)
		}
		return true
	})
	if !slices.Equal(have, want) {
		t.Fatalf("consumer %s has %v, want %v", m.Name, have, want)
	}
}
