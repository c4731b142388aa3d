package s3_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// call reads the key if value is empty. Otherwise it writes value if the key has expected, which is empty for no object.
type call struct{ expected, value string }

// outcome is unknown for a write that failed.
type outcome struct {
	value            string
	swapped, unknown bool
}

func registerModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, output any) (bool, any) {
			in, out := input.(call), output.(outcome)
			switch holds := in.expected == state; {
			case in.value == "":
				return out.value == state, state
			case holds:
				return out.swapped || out.unknown, in.value
			}
			return !out.swapped, state
		},
	}
}

func (b client) run(in call) (outcome, error) {
	if in.value == "" {
		r, err := b.do("GET", "dir/register", "")
		if r.status == 404 {
			return outcome{}, nil
		}
		if err == nil && r.status != 200 {
			err = fmt.Errorf("status %d: %s", r.status, r.body)
		}
		return outcome{value: r.body}, err
	}
	header := []string{"If-Match", etagOf(in.expected)}
	if in.expected == "" {
		header = []string{"If-None-Match", "*"}
	}
	r, err := b.do("PUT", "dir/register", in.value, header...)
	return outcome{swapped: r.status == 200, unknown: err != nil || r.status >= 500}, nil
}

// Clients at two servers compare and swap one object, while its primary crashes and moves. No read fails meanwhile.
func TestConditionalWritesAreLinearizable(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testConditionalWritesAreLinearizable)
}

func testConditionalWritesAreLinearizable(t *testing.T) {
	c := startCluster(t)
	b, servers := c.bucket(t, "register"), []*server.Server{c.primary, c.gateway}
	var (
		mu      sync.Mutex
		history []porcupine.Operation
		events  atomic.Int64 // This orders calls and returns, which can share an instant of virtual time.
		swaps   atomic.Int64
		stop    atomic.Bool
		wg      sync.WaitGroup
	)
	for id := range 4 {
		wg.Go(func() {
			seen := ""
			for n := 0; !stop.Load(); n++ {
				var in call
				if rand.IntN(2) == 0 {
					in = call{seen, fmt.Sprint(id, "-", n)}
				}
				op := porcupine.Operation{ClientId: id, Input: in, Call: events.Add(1)}
				out, err := b.at(servers[id%2]).run(in)
				switch op.Output, op.Return = out, events.Add(1); {
				case err != nil:
					t.Errorf("read: %v", err)
					return
				case out.unknown:
					op.Return = math.MaxInt64
				case out.swapped:
					seen = in.value
					swaps.Add(1)
				case in.value == "":
					seen = out.value
				}
				mu.Lock()
				history = append(history, op)
				mu.Unlock()
			}
		})
	}
	func() {
		defer wg.Wait()
		defer stop.Store(true)
		for round := range 7 {
			goal := swaps.Load() + 15
			clienttest.Eventually(t, "the clients make progress", func() bool { return swaps.Load() >= goal || t.Failed() })
			at := 0
			if !clienttest.IsOpen(c.primary, b.bucket) {
				at = 1
			}
			switch {
			case round == 6:
			case round%2 == 0:
				clienttest.LoseCache(t, servers[at], b.bucket)
			default: // A client may reopen the bucket before the successor does.
				_, _ = c.root.Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: b.bucket, To: servers[1-at].APIAddr(), Force: true})
			}
		}
	}()
	if !porcupine.CheckOperations(registerModel(), history) {
		t.Errorf("the history of %d operations is not linearizable", len(history))
	}
}
