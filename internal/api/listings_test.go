package api

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// However many listings are asked for, few are built and few are held at a time. The others wait, or are refused.
func TestListingsShareMemory(t *testing.T) {
	for _, clients := range []int{20, 200} {
		synctest.Test(t, func(t *testing.T) {
			const size, fit = 1 << 20, 2
			share := budget.NewShare(budget.HTTP, fit*size*listingFactor)
			var mu sync.Mutex
			now, peak := map[string]int{}, map[string]int{}
			count := func(what string, d time.Duration) {
				mu.Lock()
				now[what]++
				peak[what] = max(peak[what], now[what])
				mu.Unlock()
				time.Sleep(d)
				mu.Lock()
				now[what]--
				mu.Unlock()
			}
			handler := NewListings(share).Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, err := List(r.Context(), "versions", func() (string, int, error) {
					count("building", time.Millisecond)
					return "list", size, nil
				})
				switch {
				case err == nil:
					count("held", time.Second)
				case errors.Is(err, atoll.ErrBusy):
					count("refused", 0)
				default:
					t.Error(err)
				}
			}))
			var wg sync.WaitGroup
			for range clients {
				wg.Go(func() { handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil)) })
			}
			wg.Wait()
			if peak["building"] > maxBuilding || peak["held"] != fit+1 || (peak["refused"] > 0) != (clients > 100) || share.Used() != 0 {
				t.Errorf("%d clients: at most %v, and %d bytes stay claimed", clients, peak, share.Used())
			}
		})
	}
}

// The server that has forwarded a listing may hold memory for it, so the listing must not wait for any.
func TestForwardedListingsNeverWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		share := budget.NewShare(budget.HTTP, size)
		other := share.Claim()
		other.Set(2 * size)
		NewListings(share).Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, err := List(Forwarding(r.Context()), "versions", func() (string, int, error) { return "list", size, nil })
			if err != nil || share.Used() != (2+listingFactor)*size {
				t.Errorf("%d bytes are claimed: %v", share.Used(), err)
			}
		})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil))
	})
}

// Listings that wait for a server that is down delay others of their call only briefly.
func TestHungListingsMakeWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listings := NewListings(nil)
		for range maxBuilding + 1 {
			if _, err := listings.begin(t.Context(), "versions"); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(buildTime)
	})
}
