package catalog

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A machine's suspension stops the monotonic clock, and shows as a jump of the wall clock.
func TestSuspensionEndsTheLeasesUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		var skew atomic.Int64
		wall := func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
		c := must(OpenWith(t.Context(), store.Client("a"), Options{Clock: clock.New(wall)}))(t)
		defer c.Close()
		s := openSession(t, c, "a")
		defer s.Close(t.Context())
		skew.Store(int64(6 * time.Second))
		if s.Valid() || s.ValidFor() != 0 {
			t.Error("the session is valid after a suspension")
		}
		time.Sleep(atoll.RenewEvery + time.Millisecond)
		skew.Store(int64(-time.Hour))
		if !s.Valid() {
			t.Error("the session is not valid after a renewal, with a clock that went back")
		}
	})
}

// slowStore delays both requests of a renewal.
type slowStore struct {
	KV
	delay *atomic.Int64
}

func (s slowStore) KeepAlive(ctx context.Context, id LeaseID) error {
	if err := retry.Sleep(ctx, time.Duration(s.delay.Load())); err != nil {
		return err
	}
	return s.KV.KeepAlive(ctx, id)
}

func (s slowStore) Get(ctx context.Context, key string) (KeyValue, error) {
	if err := retry.Sleep(ctx, time.Duration(s.delay.Load())); err != nil {
		return KeyValue{}, err
	}
	return s.KV.Get(ctx, key)
}

func TestSlowRenewalsKeepTheSessionValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		var delay atomic.Int64
		c := openCatalog(t, slowStore{store.Client("a"), &delay})
		defer c.Close()
		s := openSession(t, c, "a")
		defer s.Close(t.Context())
		delay.Store(int64(750 * time.Millisecond))
		for begun := time.Now(); time.Since(begun) < 20*time.Second; time.Sleep(10 * time.Millisecond) {
			if !s.Valid() {
				t.Fatalf("suspended after %v, although every renewal succeeds", time.Since(begun))
			}
		}
	})
}

// slowReads delays the confirmations of renewals.
type slowReads struct{ slowStore }

func (s slowReads) KeepAlive(ctx context.Context, id LeaseID) error { return s.KV.KeepAlive(ctx, id) }

func TestLeaseOutlastsASlowCatalog(t *testing.T) {
	const withoutAnswers = atoll.LeaseUse + atoll.LeaseTTL + atoll.RenewEvery
	for _, c := range []struct {
		delay, length time.Duration
		lasts         bool
	}{
		{atoll.LeaseTTL, maxSuspension, true},
		{atoll.LeaseTTL, 2 * maxSuspension, false},
		{time.Hour, withoutAnswers, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := kv.NewMemory(kv.MemoryOptions{})
			defer store.Close()
			var delay atomic.Int64
			cat := openCatalog(t, slowReads{slowStore{store.Client("a"), &delay}})
			defer cat.Close()
			s := openSession(t, cat, "a")
			defer s.Close(t.Context())
			delay.Store(int64(c.delay))
			if time.Sleep(c.length); s.Valid() {
				t.Errorf("%+v: late answers make the session valid", c)
			}
			delay.Store(0)
			if time.Sleep(2 * atoll.RenewEvery); s.Valid() != c.lasts {
				t.Errorf("%+v: afterwards the session is valid: %v", c, s.Valid())
			}
		})
	}
}

// latePins answers no creation of a pin, and applies the last one just within the timeout of a request.
type latePins struct {
	KV
	last *atomic.Pointer[time.Timer]
}

func (l latePins) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	if len(t.Then) == 0 || !strings.HasPrefix(t.Then[0].Key, pinPrefix) || t.Then[0].Delete {
		return l.KV.Txn(ctx, t)
	}
	late := time.AfterFunc(atoll.RequestTimeout-time.Second, func() { _, _ = l.KV.Txn(context.WithoutCancel(ctx), t) })
	if earlier := l.last.Swap(late); earlier != nil {
		earlier.Stop()
	}
	return TxnResult{}, atoll.ErrTimeout
}

func TestPinThatArrivesLateIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		c, ctx := openCatalog(t, latePins{store.Client("a"), new(atomic.Pointer[time.Timer])}), t.Context()
		defer c.Close()
		s := openSession(t, c, "a")
		defer s.Close(ctx)
		m := must(c.CreateMedium(ctx, volume("m")))(t)
		_, err := c.PinVersion(ctx, s, m.ID, 1)
		wantErr(t, err, atoll.ErrTimeout)
		time.Sleep(time.Minute)
		if pins := must(c.Pins(ctx, m.ID))(t); len(pins) != 0 {
			t.Errorf("pins: %+v", pins)
		}
	})
}
