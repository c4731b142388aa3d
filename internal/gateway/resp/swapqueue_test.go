package resp

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestSwapQueueLimits(t *testing.T) {
	var q swapQueue
	now := time.Unix(1e9, 0)
	add := func(user string, wantWait time.Duration, wantErr error) *swapRequest {
		t.Helper()
		r := &swapRequest{user: user, low: "0", high: "1", wanted: t.Context()}
		if wait, err := q.add(r, now); wait != wantWait || !errors.Is(err, wantErr) {
			t.Fatalf("%s waits %v, %v; want %v, %v", user, wait, err, wantWait, wantErr)
		}
		return r
	}
	var last *swapRequest
	for i := range maxSwaps {
		last = add("alice", time.Duration(i)*swapInterval, nil)
		q.remove(add("bob", time.Duration(i)*swapInterval, nil))
	}
	add("bob", 0, atoll.ErrBusy)
	now = now.Add(time.Hour)
	add("bob", 0, nil)
	add("alice", 0, atoll.ErrBusy)
	q.remove(last)
	add("alice", 0, nil)
}
