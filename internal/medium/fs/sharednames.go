package fs

import "slices"

// A session without the lease may leave its changes of names in its journal only while no other client changes or
// locks anything (F11). Its state says whether that is so:
//
//	alone ── another client begins ──▶ joined ── a sync ──▶ amongOthers ── aloneAfter changes ──▶ leaving ── a sync ──▶ alone
//
// For example, one mount unpacks an archive, and another creates a file. The second first syncs the names that the first
// has made. The first then syncs each of its next changes, until it has made aloneAfter without being interrupted. If the
// second begins another change while the first is leaving, the first returns to amongOthers. A checkpoint that follows a
// quiet period also makes a session alone.

// These are the states of writer.company.
const (
	amongOthers = iota // Changes of names are written through.
	joined             // joined is like amongOthers, but earlier changes may not be durable yet.
	alone
	leaving // leaving is like amongOthers, but no other client has been at work since a running sync began.
)

// aloneAfter is how many changes in a row make a session alone. Sessions that take turns more often would sync twice for
// each turn.
const aloneAfter = 4

// CommitNames is Commit for a change of names.
func (c *Client) CommitNames() error {
	s := c.session
	if !c.sharesJournal() || !s.checkpointed.Load() || s.company.Load() == alone {
		return nil
	}
	if c.repeating() { // Recovered syncs all replayed changes together.
		return nil
	}
	if s.loneChanges.Add(1) < aloneAfter || !s.leaving.TryLock() {
		return c.f.syncNames()
	}
	defer s.leaving.Unlock()
	// Another client counts its change before it reads the state, so one of the two sees the other.
	mayLeave := s.company.CompareAndSwap(amongOthers, leaving) && !c.othersChanging()
	err := c.f.syncNames()
	if mayLeave && err == nil {
		s.company.CompareAndSwap(leaving, alone)
	}
	s.company.CompareAndSwap(leaving, amongOthers)
	return err
}

// leaveAfterQuiet makes a session alone at a checkpoint, unless another client has become active since that began.
func (c *Client) leaveAfterQuiet() {
	s := c.session
	if !s.leaving.TryLock() {
		return
	}
	defer s.leaving.Unlock()
	// Another client sets disturbed before it reads the state, so one of the two sees the other.
	if s.company.CompareAndSwap(amongOthers, leaving) && !s.disturbed.Load() {
		s.company.CompareAndSwap(leaving, alone)
	}
	s.company.CompareAndSwap(leaving, amongOthers)
}

// othersChanging reports whether a change by another client is under way.
func (c *Client) othersChanging() bool {
	return slices.ContainsFunc(c.f.clients.all(), func(o *Client) bool { return o.id != c.id && o.changing.Load() > 0 })
}

// join notifies a session that another client is about to change or lock something. That client counts as changing
// meanwhile, so the session cannot become alone and be joined again before this call has set the state.
func (c *Client) join() error {
	company := &c.session.company
	c.session.loneChanges.Store(0)
	if company.CompareAndSwap(leaving, amongOthers) || company.Load() == amongOthers {
		return nil
	}
	company.CompareAndSwap(alone, joined)
	err := c.f.syncNames()
	if err == nil {
		company.CompareAndSwap(joined, amongOthers)
	}
	return err
}
