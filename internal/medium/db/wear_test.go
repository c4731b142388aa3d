package db

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
)

// churn is a way to use a collection as a queue. take removes an element, and returns its number.
type churn struct {
	add  func(tx *Tx, job int)
	take func(tx *Tx, rng *rand.Rand, live []int) int
}

func churnPatterns() map[string]churn {
	key := []byte("k")
	name := func(job int) []byte { return fmt.Appendf(nil, "%03d-%d", job*7919%1000, job) }
	number := func(name []byte) (job int) {
		_, _ = fmt.Sscan(string(name[4:]), &job)
		return job
	}
	each := func(tx *Tx, kind Kind) {
		_ = tx.Each(kind, key, Bound{}, Bound{}, false, func([]byte, Value) bool { return true })
	}
	zpop := func(back bool) func(*Tx, *rand.Rand, []int) int {
		return func(tx *Tx, _ *rand.Rand, _ []int) int {
			var first []byte
			_ = tx.ZRanks(key, 0, 0, back, func(m []byte, _ Score) bool { first = m; return true })
			_, _ = tx.ZRem(key, first)
			return number(first)
		}
	}
	priority := func(tx *Tx, job int) { _, _ = tx.ZPut(key, name(job), Score(job*job%11%5), 0) }
	hdel := func(tx *Tx, rng *rand.Rand, live []int) int {
		each(tx, Hash)
		job := live[rng.IntN(len(live))]
		_, _ = tx.HDel(key, name(job))
		return job
	}
	stream := func(tx *Tx) *Entries { s, _ := tx.Entries(key, true); return s }
	group := func(tx *Tx) *Group {
		if g := stream(tx).Group(key); g != nil {
			return g
		}
		g := stream(tx).NewGroup(key, StreamID{}, 0)
		g.Keep(&Consumer{Name: key})
		return g
	}
	xadd := func(tx *Tx, job int) { stream(tx).Add(StreamID{Ms: uint64(job)}, [][]byte{key, key}) }
	rpush := func(tx *Tx, job int) { _, _ = tx.Push(key, false, Raw(name(job))) }
	hset := func(tx *Tx, job int) { _, _ = tx.HSet(key, name(job), Raw(key)) }
	set := func(tx *Tx, job int) { tx.Set(name(job), Raw(key), false) }
	// first returns the least name, after it has visited so many.
	first := func(tx *Tx, low, high Bound, count int) (found []byte) {
		tx.Names(None, low, high, false, func(name []byte, _ Kind) bool {
			if count--; found == nil {
				found = slices.Clone(name)
			}
			return count > 0
		})
		return found
	}
	del := func(tx *Tx, name []byte) int { tx.Del(None, name); return number(name) }
	return map[string]churn{
		"LPOP": {rpush, func(tx *Tx, _ *rand.Rand, _ []int) int { v, _ := tx.Pop(key, true); return number(v.Text()) }},
		"LTRIM": {rpush, func(tx *Tx, _ *rand.Rand, live []int) int {
			_ = tx.Trim(key, 1, -1)
			_ = tx.Range(key, 0, 99, func(Value) bool { return true })
			return live[0]
		}},
		"LMOVE and LREM": {rpush, func(tx *Tx, rng *rand.Rand, live []int) int {
			v, _ := tx.Pop(key, true)
			_, _ = tx.Push(key, false, v)
			job := live[rng.IntN(len(live))]
			_, _ = tx.Remove(key, 1, name(job))
			return job
		}},
		"LINSERT": {func(tx *Tx, job int) {
			if pivot, _ := tx.Index(key, 30); pivot == nil {
				rpush(tx, job)
			} else {
				_, _ = tx.Insert(key, true, pivot.Text(), Raw(name(job)))
			}
		}, func(tx *Tx, _ *rand.Rand, _ []int) int { v, _ := tx.Pop(key, false); return number(v.Text()) }},
		"HSCAN": {hset, func(tx *Tx, rng *rand.Rand, live []int) int {
			job, count := live[rng.IntN(len(live))], 10
			_ = tx.Each(Hash, key, Bound{Name: name(job)}, Bound{}, false, func([]byte, Value) bool { count--; return count > 0 })
			_, _ = tx.HDel(key, name(job))
			return job
		}},
		"HRANDFIELD": {hset, func(tx *Tx, rng *rand.Rand, _ []int) int {
			names, _, _ := tx.Random(Hash, key, 1, rng)
			_, _ = tx.HDel(key, names[0])
			return number(names[0])
		}},
		"expiring fields": {func(tx *Tx, job int) { _, _ = tx.HSetUntil(key, name(job), Raw(key), 1000+int64(job)) }, func(tx *Tx, _ *rand.Rand, live []int) int {
			tx.now = 1000 + int64(live[0])
			tx.sweepExpired()
			return live[0]
		}},
		"delayed jobs": {func(tx *Tx, job int) { _, _ = tx.ZPut(key, name(job), Score(job+job*7919%300), 0) }, func(tx *Tx, _ *rand.Rand, live []int) int {
			var due []byte
			_ = tx.ZScores(key, MinScore, Score(live[len(live)-1]), false, func(m []byte, _ Score) bool { due = m; return false })
			_, _ = tx.ZRem(key, due)
			return number(due)
		}},
		"ZRANK": {priority, func(tx *Tx, rng *rand.Rand, live []int) int {
			job := live[rng.IntN(len(live))]
			_, _, _ = tx.ZRank(key, name(job), false)
			_, _ = tx.ZRem(key, name(job))
			return job
		}},
		"XTRIM": {xadd, func(tx *Tx, _ *rand.Rand, live []int) int {
			stream(tx).Trim(Trim{Keep: int64(len(live) - 1)})
			return int(stream(tx).First().Ms) - 1
		}},
		"XREADGROUP and XAUTOCLAIM": {func(tx *Tx, job int) {
			xadd(tx, job)
			stream(tx).Each(StreamID{Ms: uint64(job)}, MaxStreamID(), false, func(StreamID, [][]byte) bool { return true })
			group(tx).Deliver(StreamID{Ms: uint64(job)}, Delivery{Consumer: key})
		}, func(tx *Tx, rng *rand.Rand, live []int) int {
			g, count, id := group(tx), 10, StreamID{Ms: uint64(live[rng.IntN(len(live))])}
			g.Deliveries(StreamID{}, MaxStreamID(), func(StreamID, Delivery) bool { count--; return count > 0 })
			g.Deliver(StreamID{Ms: uint64(live[0])}, Delivery{Consumer: key})
			g.PendingRange()
			g.Ack(id)
			stream(tx).Del(id)
			stream(tx).First()
			return int(id.Ms)
		}},
		"SCAN": {set, func(tx *Tx, rng *rand.Rand, live []int) int {
			return del(tx, first(tx, Bound{Name: name(live[rng.IntN(len(live))])}, Bound{}, 10))
		}},
		"RANDOMKEY": {set, func(tx *Tx, rng *rand.Rand, _ []int) int { return del(tx, tx.RandomName(rng)) }},
		"KEYS": {set, func(tx *Tx, _ *rand.Rand, live []int) int {
			first(tx, Bound{Name: []byte("1")}, Bound{Name: []byte("6"), Open: true}, len(live))
			return del(tx, name(live[0]))
		}},
		"expiring keys": {func(tx *Tx, job int) { set(tx, job); tx.Expire(String, name(job), 1000+int64(job)) }, func(tx *Tx, _ *rand.Rand, live []int) int {
			tx.now = 1000 + int64(live[0])
			tx.sweepExpired()
			first(tx, Bound{}, Bound{}, 10)
			return live[0]
		}},
		"SPOP": {func(tx *Tx, job int) { _, _ = tx.SAdd(key, name(job)) }, func(tx *Tx, rng *rand.Rand, _ []int) int {
			names, _, _ := tx.Random(Set, key, 1, rng)
			_, _ = tx.SRem(key, names[0])
			return number(names[0])
		}},
		"ZPOPMIN": {priority, zpop(false)},
		"ZPOPMAX": {priority, zpop(true)},
		"ZRANGE": {priority, func(tx *Tx, rng *rand.Rand, live []int) int {
			_ = tx.ZScores(key, MinScore, MaxScore, false, func([]byte, Score) bool { return true })
			job := live[rng.IntN(len(live))]
			_, _ = tx.ZRem(key, name(job))
			return job
		}},
		"HGETALL": {hset, hdel},
		"HEXPIRE": {func(tx *Tx, job int) {
			_, _ = tx.HSet(key, name(job), Raw(key))
			_, _ = tx.HExpire(key, name(job), 5000)
		}, hdel},
		"LRANGE": {func(tx *Tx, job int) { _, _ = tx.Push(key, true, Raw(name(job))) }, func(tx *Tx, _ *rand.Rand, _ []int) int {
			_ = tx.Range(key, 0, -1, func(Value) bool { return true })
			v, _ := tx.Pop(key, true)
			return number(v.Text())
		}},
		"XDEL": {xadd, func(tx *Tx, _ *rand.Rand, live []int) int {
			stream(tx).Each(StreamID{}, MaxStreamID(), false, func(StreamID, [][]byte) bool { return true })
			stream(tx).Del(StreamID{Ms: uint64(live[1])})
			return live[1]
		}},
		"XACK": {func(tx *Tx, job int) { group(tx).Deliver(StreamID{Ms: uint64(job)}, Delivery{Consumer: key}) }, func(tx *Tx, _ *rand.Rand, live []int) int {
			group(tx).Deliveries(StreamID{}, MaxStreamID(), func(StreamID, Delivery) bool { return true })
			group(tx).Ack(StreamID{Ms: uint64(live[1])})
			return live[1]
		}},
	}
}

// churnSlack has the further steps of patterns whose walks are too short to pay for a rewrite soon. So many take about as
// long as receiving and answering the job's commands, which is not counted as work.
var churnSlack = map[string]int64{"HSCAN": 50, "XREADGROUP and XAUTOCLAIM": 100}

// A job costs at most twice the work that it did at first, however many were before it.
func TestChurnKeepsItsCost(t *testing.T) {
	const members, first, n = 500, 50, 100
	for name, pattern := range churnPatterns() {
		t.Run(name, func(t *testing.T) {
			d, rng := openPacking(t, false), rand.New(rand.NewPCG(1, 2))
			var live []int
			last := 0
			add := func(tx *Tx) {
				tx.Unit()
				last++
				pattern.add(tx, last)
				live = append(live, last)
			}
			cost := func(jobs int) int64 {
				tx := d.Enter()
				defer tx.Leave()
				for len(live) < members {
					add(tx)
				}
				before := tx.work
				for range jobs {
					add(tx)
					tx.Unit()
					job := pattern.take(tx, rng, live)
					at := slices.Index(live, job)
					if at < 0 {
						t.Fatalf("job %d was taken twice", job)
					}
					live = slices.Delete(live, at, at+1)
				}
				return (tx.work - before) / int64(jobs)
			}
			atFirst, early := cost(first), cost(n)
			cost(7 * n)
			late := cost(2 * n)
			t.Logf("work of a job: %d at first, %d after %d jobs, %d after %d", atFirst, early, n, late, 10*n)
			if late > 2*atFirst+churnSlack[name] {
				t.Errorf("a job takes %d steps, and took %d at first", late, atFirst)
			}
			if err := d.Check(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// Collections that are due together move in one unit each.
func TestOneRewriteForEachUnit(t *testing.T) {
	const n = 5
	tx := openPacking(t, false).Enter()
	defer tx.Leave()
	var ids [n]uint64
	for i := range ids {
		_, _ = tx.SAdd(elementName(i), []byte("a"))
		ids[i] = tx.find(0, elementName(i)).row.id
		tx.wear.add(ids[i], minWaste)
		_, _ = tx.SAdd(elementName(i), []byte("b"))
	}
	for unit := 1; unit <= n; unit++ {
		tx.Unit()
		moved := 0
		for i, id := range ids {
			if tx.find(0, elementName(i)).row.id != id {
				moved++
			}
		}
		if moved != unit {
			t.Fatalf("%d collections have moved after %d units", moved, unit)
		}
	}
}

// A hash that moves to a new id while its fields expire has not been replaced.
func TestKeyStateOutlastsRewrites(t *testing.T) {
	var now atomic.Int64
	now.Store(1000)
	d, err := OpenMemory(Options{Clock: now.Load})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(t.Context())
	h, large := []byte("h"), Raw(make([]byte, 1000))
	mustUpdate(t, d, func(tx *Tx) (err error) {
		for i := int64(0); i < 200 && err == nil; i++ {
			_, err = tx.HSetUntil(h, fmt.Append(nil, i), large, 2000+i)
		}
		return err
	})
	var states []KeyState
	for i := range int64(3) {
		var id uint64
		mustUpdate(t, d, func(tx *Tx) error {
			states = append(states, tx.State(h))
			id = tx.one(Hash, h).row.id
			tx.wear.of[id] = waste{steps: 1 << 20}
			return nil
		})
		now.Store(2001 + i)
		mustUpdate(t, d, func(tx *Tx) error { tx.Exists(Hash, h); return nil }) // This removes a field.
		mustUpdate(t, d, func(tx *Tx) error {
			if tx.one(Hash, h).row.id == id {
				t.Error("the hash has not moved")
			}
			for _, state := range states {
				if !tx.Unchanged(h, state) {
					t.Errorf("the hash has changed by move %d", i)
				}
			}
			return nil
		})
	}
}
