package kv

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	keepHistory     = 5 * time.Minute  // Changes are kept this long while there is space for them.
	compactEvery    = time.Minute      // This interval applies while there is space.
	compactFull     = 10 * time.Second // This interval applies at the Limit, so that removals show soon.
	defragmentEvery = time.Minute      // This is the minimum interval, unless an alarm is raised.
	alarmRetry      = 2 * time.Second  // This is the pause between attempts to clear an alarm.
	maintenanceTime = 5 * time.Minute  // This is the timeout for one compaction or defragmentation.
)

// Maintainer keeps an etcd below its quota: it compacts the history, defragments the
// members' files and clears the NOSPACE alarm. It needs no session and writes nothing
// that it depends on, so it works while etcd refuses writes. Several processes may
// maintain one etcd. One goroutine at a time calls Step.
type Maintainer struct {
	Log *slog.Logger
	// Lock is put, under a lease, while a member is being defragmented.
	Lock KeyValue
	// Hold is a prefix. While a key has it, history is kept unless the quota is near.
	Hold string
	// Up reports whether another member of an embedded etcd, given by its name, is running.
	Up func(name string) bool

	due          int64        // due is the revision to compact at, or 0.
	history      []revisionAt // The oldest entry comes first.
	floor        int64        // floor is the minimum InUse since the last compaction, or 0 if not seen yet.
	compacted    time.Time
	defragmented time.Time
	rescued      time.Time // rescued is the time of the last attempt to clear an alarm.
	stuck        bool      // That attempt failed.
}

type revisionAt struct {
	at  time.Time
	rev int64
}

// Step does what is due, given the status that e has just reported; call it about once a second. It looks
// after the members that e has endpoints of, and reports whether it cleared an alarm. It returns ErrDenied
// when etcd's user lacks the root role, ErrNoSpace when the records themselves fill the quota.
func (m *Maintainer) Step(ctx context.Context, e *Etcd, st EtcdStatus) (cleared bool, err error) {
	if !st.Leader {
		return false, nil
	}
	ctx, done := context.WithTimeout(ctx, maintenanceTime)
	defer done()
	now := time.Now()
	if slices.Contains(st.Alarms, AlarmNoSpace) {
		if now.Sub(m.rescued) < alarmRetry {
			return false, nil
		}
		err := m.rescue(ctx, e, st)
		m.rescued, m.stuck = time.Now(), err != nil
		return err == nil, err
	}
	m.due = min(max(m.due, m.compactTo(now, st)), st.rev)
	if rev := m.due; rev > 0 && !m.held(ctx, e, st) {
		m.due = 0
		// A repeated compaction costs every member a write. It only refreshes InUse, which matters in a large file.
		if st.Size < st.Quota/16 && e.isCompacted(ctx, rev) {
			return false, nil
		}
		return false, e.compact(ctx, rev)
	}
	if now.Sub(m.defragmented) < defragmentEvery {
		return false, nil
	}
	return false, m.defragmentDue(ctx, e)
}

// compactTo records a status and returns the revision to compact at, or 0. History is dropped when it is
// keepHistory old, or as soon as the database has grown by a sixteenth of the quota.
func (m *Maintainer) compactTo(now time.Time, st EtcdStatus) (rev int64) {
	if n := len(m.history); n > 0 && st.rev < m.history[n-1].rev {
		m.history = nil // The member lags, or the store was restored.
	}
	if m.floor == 0 || st.InUse < m.floor {
		m.floor = st.InUse
	}
	old := 0 // old counts the history entries to drop.
	switch since := now.Sub(m.compacted); {
	case st.InUse-m.floor >= st.Quota/16, st.Full() && since >= compactFull:
		old = len(m.history)
	case since >= compactEvery:
		for old < len(m.history) && now.Sub(m.history[old].at) >= keepHistory {
			old++
		}
	}
	if old > 0 {
		rev = m.history[old-1].rev
		m.history, m.floor, m.compacted = m.history[old:], 0, now
	}
	m.history = append(m.history, revisionAt{now, st.rev})
	return rev
}

// held reports whether a long read may need the history, and there is space for it.
func (m *Maintainer) held(ctx context.Context, e *Etcd, st EtcdStatus) bool {
	if m.Hold == "" || st.InUse >= st.Quota/16*15 {
		return false
	}
	holds, _, err := e.Range(ctx, m.Hold, "", 1)
	return err != nil || len(holds) > 0
}

// fragmented reports whether a member is to be defragmented. That stops the member
// for a time that grows with InUse, and etcd reuses free pages anyway: so it is done
// when it is quick, or when the file nears the quota.
func fragmented(st EtcdStatus) bool {
	return st.Size-st.InUse >= st.Quota/16 && (st.InUse <= st.Quota/64 || st.Size >= st.Quota/8*7)
}

// defragmentDue defragments one member that needs it, unless another process is
// defragmenting one or too many are down: the others must keep the quorum.
func (m *Maintainer) defragmentDue(ctx context.Context, e *Etcd) error {
	for _, c := range e.clients {
		st, err := e.memberStatus(ctx, c)
		if err != nil || !fragmented(st) {
			continue // A member that is down is checked when it is back.
		}
		if spare, err := m.canSpareOne(ctx, e); !spare {
			return err
		}
		lease, err := e.Grant(ctx, maintenanceTime)
		if err != nil {
			return fmt.Errorf("lock etcd for defragmenting: %w", err)
		}
		res, err := e.Txn(ctx, Txn{If: []Cmp{{Key: m.Lock.Key}}, Then: []Op{{Key: m.Lock.Key, Value: m.Lock.Value, Lease: lease}}})
		if err == nil && res.OK {
			err = m.defragment(ctx, e, c, st)
		}
		return errors.Join(err, e.Revoke(ctx, lease))
	}
	return nil
}

// canSpareOne reports whether the quorum outlasts a pause of one more member. With fewer than
// three voters it never does, so waiting would gain nothing.
func (m *Maintainer) canSpareOne(ctx context.Context, e *Etcd) (bool, error) {
	members, err := e.Members(ctx)
	if err != nil {
		return false, err
	}
	voters, down := slices.DeleteFunc(members, func(m Member) bool { return m.Learner }), 0
	if len(voters) < 3 {
		return true, nil
	}
	if e.local != nil {
		for _, v := range voters {
			if v.ID != e.local.ID() && !m.Up(v.Name) {
				down++
			}
		}
	} else {
		for _, c := range e.clients {
			if st, err := e.memberStatus(ctx, c); err != nil || !st.Leader {
				down++
			}
		}
	}
	return len(voters)-down-1 > len(voters)/2, nil
}

func (m *Maintainer) defragment(ctx context.Context, e *Etcd, c *clientv3.Client, before EtcdStatus) (err error) {
	start := time.Now()
	if e.local != nil {
		err = e.local.defragment()
	} else { // This reuses the client's connection; the client's own call would dial another.
		_, err = pb.NewMaintenanceClient(c.ActiveConnection()).Defragment(ctx, &pb.DefragmentRequest{})
	}
	m.defragmented = time.Now()
	if err != nil {
		return fmt.Errorf("defragment etcd: %w", kind(rpctypes.Error(err)))
	}
	m.Log.InfoContext(ctx, "etcd defragmented", "before", before.Size, "dur", time.Since(start))
	return nil
}

// rescue gives up all history, defragments the members that are near their quota and
// clears the alarm. Another member that is still full raises it again and is rescued
// by its own server.
func (m *Maintainer) rescue(ctx context.Context, e *Etcd, st EtcdStatus) error {
	if err := e.compact(ctx, st.rev); err != nil {
		return err
	}
	m.history, m.floor, m.due = nil, 0, 0
	for _, c := range e.clients {
		st, err := e.memberStatus(ctx, c)
		if err != nil || st.Size < st.Limit() && !st.assumed {
			continue
		}
		// InUse lags behind a compaction, so the first attempt does not rely on it.
		if time.Since(m.defragmented) >= defragmentEvery || st.Size-st.InUse >= st.Quota/64 || !m.stuck {
			if err := m.defragment(ctx, e, c, st); err != nil {
				return err
			}
			if st, err = e.memberStatus(ctx, c); err != nil {
				return fmt.Errorf("read the status of etcd: %w", kind(err))
			}
		}
		if st.Size >= st.Quota-st.Quota/64 {
			return fmt.Errorf("etcd holds %s without any history, its quota is %s: %w", atoll.FormatSize(st.Size), atoll.FormatSize(st.Quota), atoll.ErrNoSpace)
		}
	}
	return e.disarm(ctx)
}

// compact gives up the history before rev and waits until its pages are free.
func (e *Etcd) compact(ctx context.Context, rev int64) error {
	c, _, _ := e.client()
	_, err := c.Compact(ctx, rev, clientv3.WithCompactPhysical())
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("compact etcd at revision %d: %w", rev, kind(err))
	}
	return nil
}

// isCompacted reports whether the history before rev is known to be gone.
func (e *Etcd) isCompacted(ctx context.Context, rev int64) bool {
	ctx, done := bound(ctx)
	defer done()
	c, _, _ := e.client()
	_, err := c.Get(ctx, "/", clientv3.WithRev(rev-1), clientv3.WithSerializable())
	return errors.Is(err, rpctypes.ErrCompacted)
}

// disarm clears the NOSPACE alarms of all members, also of those that are down.
func (e *Etcd) disarm(ctx context.Context) error {
	ctx, done := bound(ctx)
	defer done()
	c, _, _ := e.client()
	list, err := c.AlarmList(ctx)
	if err != nil {
		return fmt.Errorf("list etcd's alarms: %w", kind(err))
	}
	for _, a := range list.Alarms {
		if a.Alarm != pb.AlarmType_NOSPACE {
			continue
		}
		if _, err := c.AlarmDisarm(ctx, (*clientv3.AlarmMember)(a)); err != nil {
			return fmt.Errorf("clear the alarm of etcd member %x: %w", a.MemberID, kind(err))
		}
	}
	return nil
}
