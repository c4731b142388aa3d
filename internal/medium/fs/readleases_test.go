package fs

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// leasing is a lease table with two clients, and no storage.
type leasing struct {
	reader, writer *Client
	memory         *budget.Share
	file           Attr
	revoked        int
	silent         bool
}

func newLeasing() *leasing {
	f := &FS{opened: time.Now(), opts: Options{ReadLeases: true}}
	l := &leasing{reader: f.Attach(ClientOptions{}), writer: f.Attach(ClientOptions{}), file: Attr{Ino: 2}}
	l.memory = budget.NewCacheShare(budget.Inodes, 1<<20)
	f.leases.memory = l.memory.Join(nil)
	l.reader.AcceptLeases(func(_ context.Context, _ ReadLease, removed func()) {
		if l.revoked++; !l.silent {
			removed()
		}
	})
	return l
}

func (l *leasing) wantLease(t *testing.T, want time.Duration) {
	t.Helper()
	if name, attr := l.reader.LeaseEntry(Root, "a", &l.file, time.Now()); name != want || attr != want {
		t.Fatalf("the name is leased for %v and the attributes for %v, want %v", name, attr, want)
	}
}

func (l *leasing) wantWait(t *testing.T, c *Client, want time.Duration) {
	t.Helper()
	begun := time.Now()
	c.revokeLeases(LeaseKey{Ino: l.file.Ino})
	synctest.Wait()
	if got := time.Since(begun); got != want {
		t.Fatalf("a change has waited for %v, want %v", got, want)
	}
}

func TestBusyFileIsRevokedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		l.wantWait(t, l.reader, 0)
		l.wantLease(t, atoll.MountCacheTime)
		for range 10 {
			l.wantWait(t, l.writer, 0)
			l.wantWait(t, l.reader, 0)
			time.Sleep(time.Second)
			l.wantLease(t, 0)
		}
		if l.revoked != 1 {
			t.Errorf("%d revocations, want 1", l.revoked)
		}
		time.Sleep(atoll.ReadLeaseQuiet)
		table := &l.reader.f.leases
		if table.sweep(); table.count != 0 || len(table.changes) != 0 || l.memory.Used() != 0 {
			t.Errorf("%d leases, %d changes and %d bytes are left", table.count, len(table.changes), l.memory.Used())
		}
		l.wantLease(t, atoll.MountCacheTime)
	})
}

func TestSilentHolderCostsOneLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		l.silent = true
		l.wantLease(t, atoll.MountCacheTime)
		l.wantWait(t, l.writer, LeaseSpan)
		l.file.Ino++
		l.wantLease(t, 0)
		l.wantWait(t, l.writer, 0)
		time.Sleep(leasePenalty)
		l.wantLease(t, atoll.MountCacheTime)
	})
}

func TestInheritedLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		l.reader.f.inheritLeases(l.reader.id)
		l.wantWait(t, l.reader, 0)
		l.reader.ReleaseLeases()
		l.wantWait(t, l.writer, 0)
		l.reader.f.inheritLeases(l.reader.id)
		l.wantWait(t, l.writer, LeaseSpan)
	})
}

func TestReadLeaseNeedsPrimaryAndOption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		o := &l.reader.f.opts
		o.ServesFor = func() time.Duration { return 2 * atoll.MountCacheMargin }
		l.wantLease(t, atoll.MountCacheMargin)
		o.ReadLeases = false
		l.wantLease(t, 0)
	})
}

func TestExpiringLeaseGetsNoNotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		l.wantLease(t, atoll.MountCacheTime)
		time.Sleep(atoll.MountCacheTime)
		l.wantWait(t, l.writer, atoll.MountCacheMargin)
		if l.revoked != 0 {
			t.Errorf("%d revocations, want none", l.revoked)
		}
	})
}

func TestFullLeaseTableRenews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeasing()
		l.wantLease(t, atoll.MountCacheTime)
		l.reader.f.leases.count = maxLeases
		l.wantLease(t, atoll.MountCacheTime)
		l.file.Ino++
		l.wantLease(t, 0)
	})
}

func TestLeasesKeepToTheirMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 64 << 10
		l := newLeasing()
		l.memory.Resize(limit)
		l.wantLease(t, atoll.MountCacheTime)
		for ino := range uint64(1000) {
			l.reader.LeaseEntry(Root, fmt.Sprintf("%0*d", MaxName, ino), &Attr{Ino: 1000 + ino}, time.Now())
		}
		l.writer.revokeLeases(LeaseKey{Ino: 3})
		l.wantLease(t, atoll.MountCacheTime) // A full table renews, and has space to record a change.

		l.memory.Resize(limit / 2)
		l.wantLease(t, 0)
		l.memory.Resize(limit)

		for ino := range uint64(1000) {
			l.writer.revokeLeases(LeaseKey{Ino: 2000 + ino})
		}
		if used := l.memory.Used(); used > limit || used < limit*9/10 {
			t.Errorf("the tables count %d bytes, want nearly %d", used, limit)
		}
		l.wantLease(t, 0) // A change is missing from the table.
		time.Sleep(atoll.ReadLeaseQuiet + time.Second)
		l.reader.f.leases.sweep()
		l.wantLease(t, atoll.MountCacheTime)
	})
}
