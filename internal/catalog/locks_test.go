package catalog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

const lockDay = 24 * time.Hour

// lockedCatalog has the medium "a", which is locked for a day, and a wall clock that is wrong by skew.
type lockedCatalog struct {
	*Catalog
	skew time.Duration
	id   atoll.MediumID
}

func withLockedMedium(t *testing.T, test func(*testing.T, *lockedCatalog)) {
	synctest.Test(t, func(t *testing.T) {
		c, store := &lockedCatalog{}, kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		c.Catalog = must(OpenWith(t.Context(), store.Client("a"), Options{Clock: clock.New(func() time.Time { return time.Now().Add(c.skew) })}))(t)
		defer c.Close()
		must(c.Init(t.Context(), Cluster{Level: Level}))(t)
		must(c.RecordTime(t.Context()))(t)
		c.id = must(c.CreateMedium(t.Context(), Medium{Name: "a", Kind: KindVolume, Size: 1 << 30}))(t).ID
		wantErr(t, c.edit(t, c.id, c.lockFor(lockDay)), nil)
		test(t, c)
	})
}

func (c *lockedCatalog) lockFor(d time.Duration) func(*Medium) {
	return func(m *Medium) { m.Lock = m.Lock.Extend(c.now().Add(d), c.clock.Read()) }
}

func (c *lockedCatalog) edit(t *testing.T, id atoll.MediumID, change func(*Medium)) error {
	m := must(c.Medium(t.Context(), id))(t)
	change(&m)
	_, err := c.UpdateMedium(t.Context(), m)
	return err
}

func (c *lockedCatalog) purge(t *testing.T) error {
	if m := must(c.Medium(t.Context(), c.id))(t); m.State == MediumLive {
		must(c.TrashMedium(t.Context(), m, Trash{}))(t)
	}
	_, err := c.PurgeMedium(t.Context(), c.id)
	return err
}

func TestLockKeepsItsMedium(t *testing.T) {
	withLockedMedium(t, func(t *testing.T, c *lockedCatalog) {
		for _, change := range []func(*Medium){
			func(m *Medium) { m.State = MediumDetached },
			func(m *Medium) { m.Lock = Lock{} },
			func(m *Medium) { m.Lock.Until = m.Lock.Until.Add(-time.Second) },
			func(m *Medium) { m.Policy.Replicas = 2 },
			func(m *Medium) { m.Policy.Data, m.Policy.Parity = 4, 1 },
		} {
			wantErr(t, c.edit(t, c.id, change), ErrLocked)
		}
		wantErr(t, c.edit(t, c.id, func(m *Medium) { m.Name, m.Owner, m.Policy.Data, m.Policy.Parity = "b", "eve", 4, 2 }), nil)
		if must(c.UnlockLost(t.Context(), c.id))(t) {
			t.Error("an intact medium was unlocked")
		}
		time.Sleep(lockDay - time.Second)
		wantErr(t, c.purge(t), ErrLocked)
		if locked := must(c.LockedMedia(t.Context()))(t); len(locked) != 1 {
			t.Errorf("the locked media are %v", locked)
		}
		time.Sleep(time.Second)
		wantErr(t, c.purge(t), nil)
	})
}

func TestLockIgnoresAWrongClock(t *testing.T) {
	withLockedMedium(t, func(t *testing.T, c *lockedCatalog) {
		c.skew = 100 * lockDay
		wantErr(t, c.purge(t), ErrLocked)
		must(c.RecordTime(t.Context()))(t)
		time.Sleep(lockDay - time.Second)
		wantErr(t, c.purge(t), ErrLocked)
		time.Sleep(time.Second)
		wantErr(t, c.purge(t), nil)
	})
}

// After a restore, the cluster's record of time is older than a lock that was set after the backup.
func TestLockThatIsNewerThanTheRecordOfTime(t *testing.T) {
	c := clock.New(nil)
	c.SetRecord(clock.Record{Time: time.Now().Add(-100 * lockDay)})
	dated := time.Now().Add(-99 * lockDay)
	if !(Lock{Dated: dated, Until: dated.Add(lockDay)}).Holds(c.Read()) {
		t.Error("time that no server has seen pass ends the lock")
	}
}

func TestLockOfACloneKeepsItsParentsRedundancy(t *testing.T) {
	withLockedMedium(t, func(t *testing.T, c *lockedCatalog) {
		clone := must(c.Medium(t.Context(), c.id))(t)
		clone.ID, clone.Name = 0, "clone"
		if clone = must(c.CreateClone(t.Context(), clone, c.id, 1, 0))(t); clone.Lock != (Lock{}) {
			t.Errorf("the clone has the lock %v", clone.Lock)
		}
		wantErr(t, c.edit(t, clone.ID, c.lockFor(2*lockDay)), nil)
		lower := func(m *Medium) { m.Policy.Replicas = 1 }
		time.Sleep(lockDay)
		wantErr(t, c.edit(t, c.id, lower), ErrLocked)
		time.Sleep(lockDay)
		wantErr(t, c.edit(t, c.id, lower), nil)
	})
}

func TestFoundLockOutlastsTheBackups(t *testing.T) {
	withLockedMedium(t, func(t *testing.T, c *lockedCatalog) {
		found := must(c.Medium(t.Context(), c.id))(t)
		c.lockFor(2 * lockDay)(&found)
		want := found.Lock
		for range 2 {
			if got := must(c.PutFoundMedium(t.Context(), found))(t).Lock; !got.Until.Equal(want.Until) {
				t.Errorf("the lock is %v, want %v", got, want)
			}
			found.Lock = Lock{}
		}
	})
}

func TestLockLength(t *testing.T) {
	var st State
	wantErr(t, st.CheckLockLength(MaxLock), nil)
	wantErr(t, st.CheckLockLength(MaxLock+time.Minute), atoll.ErrInvalid)
	st.Overrides.MaxLock = lockDay
	wantErr(t, st.CheckLockLength(lockDay+time.Second), nil)
	wantErr(t, st.CheckLockLength(lockDay+time.Minute), atoll.ErrInvalid)
}
