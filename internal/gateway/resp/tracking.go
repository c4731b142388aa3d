package resp

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// CLIENT TRACKING tells a client which keys to drop from its cache. Keys are tracked at their
// database's primary (invalidate.go); if that is another server, in the client's session there
// (remotetracking.go). Whenever changes may have been missed, everything is invalidated.

const (
	maxPrefixes    = 256
	maxPrefixBytes = 64 << 10 // This bounds the sum of one client's prefixes.

	// attachAgain is how long a broadcast waits after its database could not be opened.
	attachAgain = time.Second
)

// trackingOptions are the options of CLIENT TRACKING ON.
type trackingOptions struct {
	broadcast, optIn, optOut, noLoop bool

	prefixes []string // The prefixes are sorted. A broadcast has at least one.
	target   *conn    // target is the connection that REDIRECT names, or nil.
}

// tracker is the tracking of one client.
type tracker struct {
	trackingOptions
	c      *conn
	ended  bool
	broken bool // The target has gone.

	// CLIENT CACHING was sent for the next command, or for the present one.
	cachingNext, caching bool

	on     *trackedDB // on is nil unless the client tracks a database of this server.
	as     alias      // The client has selected that database under this name.
	keys   map[string]struct{}
	bytes  int  // bytes is the memory that keys takes.
	peak   int  // peak is the largest size of keys; see shrunk.
	remote bool // Something is tracked in the session at another server.

	gap      bool      // A broadcast has lost its database, and may miss changes until it is back.
	attachAt time.Time // A broadcast does not try to attach before this time.

	pending invalidations
	ahead   invalidations // These were sent before replies to which they may apply, and are repeated afterwards.
}

func (c *conn) clientTracking(a [][]byte) {
	o, ok := c.trackingOptions(a[1:])
	switch {
	case !ok:
	case is(a[0], "off"):
		wasOn := c.tracker != nil
		c.endTracking()
		if wasOn && c.far != nil && !c.far.watching && c.multi == nil {
			c.leaveFar() // Otherwise the primary would go on tracking.
		}
		c.ok()
	case !is(a[0], "on"):
		c.fail(msgSyntax)
	case c.multi != nil: // The primary would receive it too late for the reads that follow.
		c.fail("ERR CLIENT TRACKING ON is not allowed inside a transaction")
	case c.mayKeep(stateSize(a, 0)):
		c.beginTracking(o)
	}
}

// trackingOptions reads options, and replies with an error if they are invalid.
func (c *conn) trackingOptions(a [][]byte) (o trackingOptions, ok bool) {
	for i := 0; i < len(a); i++ {
		switch more := i+1 < len(a); {
		case is(a[i], "bcast"):
			o.broadcast = true
		case is(a[i], "optin"):
			o.optIn = true
		case is(a[i], "optout"):
			o.optOut = true
		case is(a[i], "noloop"):
			o.noLoop = true
		case is(a[i], "prefix") && more:
			i++
			o.prefixes = append(o.prefixes, string(a[i]))
		case is(a[i], "redirect") && more && o.target != nil:
			c.fail("ERR A client can only redirect to a single other client")
			return o, false
		case is(a[i], "redirect") && more:
			i++
			o.target = c.redirectTarget(a[i])
			if o.target == nil {
				return o, false
			}
		default:
			c.fail(msgSyntax)
			return o, false
		}
	}
	return o, true
}

// redirectTarget returns the connection with an id, or answers that there is none.
func (c *conn) redirectTarget(arg []byte) *conn {
	id, ok := c.integer(arg)
	if !ok {
		return nil
	}
	for _, o := range c.l.conns {
		if o.id == id && c.mayRedirectTo(o) {
			return o
		}
	}
	c.fail("ERR The client ID you want redirect to does not exist")
	return nil
}

func (c *conn) mayRedirectTo(o *conn) bool {
	return !o.closed && !o.relayed && o.known && o.user == c.user
}

// beginTracking turns tracking on, or changes its options and adds prefixes.
func (c *conn) beginTracking(o trackingOptions) {
	t := c.tracker
	if t == nil {
		t = &tracker{c: c, as: alias{c.user, c.dbName}, trackingOptions: trackingOptions{broadcast: o.broadcast}}
	}
	if problem := o.problem(&t.trackingOptions); problem != "" {
		c.fail("ERR " + problem)
		return
	}
	if o.broadcast && len(o.prefixes) == 0 && !slices.Contains(t.prefixes, "") {
		o.prefixes = []string{""}
	}
	o.prefixes = slices.Sorted(slices.Values(append(o.prefixes, t.prefixes...)))
	c.leaveFar() // The next session begins with these options.
	t.trackingOptions, t.broken = o, false
	c.tracker, c.l.tracking.trackers[t] = t, struct{}{}
	c.ok()
}

// problem says why options cannot follow the old ones; "" if they can.
func (o *trackingOptions) problem(old *trackingOptions) string {
	const first = " before disabling tracking for this client, and then re-enabling it with a different mode."
	all, size := slices.Concat(old.prefixes, o.prefixes), 0
	for _, prefix := range all {
		size += len(prefix)
	}
	switch {
	case !o.broadcast && len(o.prefixes) > 0:
		return "PREFIX option requires BCAST mode to be enabled"
	case o.broadcast != old.broadcast:
		return "You can't switch BCAST mode on/off" + first
	case o.broadcast && (o.optIn || o.optOut):
		return "OPTIN and OPTOUT are not compatible with BCAST"
	case o.optIn && o.optOut:
		return "You can't specify both OPTIN mode and OPTOUT mode"
	case o.optIn && old.optOut, o.optOut && old.optIn:
		return "You can't switch OPTIN/OPTOUT mode" + first
	case len(all) > maxPrefixes || size > maxPrefixBytes:
		return fmt.Sprintf("a client can track %d prefixes, of %d KiB together", maxPrefixes, maxPrefixBytes>>10)
	}
	for i, prefix := range o.prefixes {
		overlaps := func(other string) bool { return strings.HasPrefix(prefix, other) || strings.HasPrefix(other, prefix) }
		const text = "Prefix '%s' overlaps with %s prefix '%s'. Prefixes for a single client must not overlap."
		if at := slices.IndexFunc(old.prefixes, overlaps); at >= 0 {
			return fmt.Sprintf(text, prefix, "an existing", old.prefixes[at])
		}
		if at := slices.IndexFunc(o.prefixes[i+1:], overlaps); at >= 0 {
			return fmt.Sprintf(text, prefix, "another provided", o.prefixes[i+1+at])
		}
	}
	return ""
}

// endTracking turns tracking off. What is due is still sent.
func (c *conn) endTracking() {
	if t := c.tracker; t != nil {
		t.detach()
		t.ended, c.tracker = true, nil
		delete(c.l.tracking.trackers, t)
	}
}

func (c *conn) clientCaching(choice []byte) {
	switch t := c.tracker; {
	case t == nil:
		c.fail("ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
	case is(choice, "yes") && !t.optIn:
		c.fail("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
	case is(choice, "no") && !t.optOut:
		c.fail("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
	case !is(choice, "yes") && !is(choice, "no"):
		c.fail(msgSyntax)
	default:
		t.caching, t.cachingNext = true, c.multi == nil
		c.ok()
	}
}

// nextRequest lets CLIENT CACHING hold for one command or transaction, not counting those of
// CLIENT. It returns false for a request that only passes that on (cachingMark).
func (t *tracker) nextRequest(a [][]byte) bool {
	switch {
	case len(a) == 1 && is(a[0], cachingMark):
		t.cachingNext = true
		return false
	case t.c.multi == nil:
		t.caching, t.cachingNext = t.cachingNext, t.cachingNext && is(a[0], "client")
	}
	return true
}

// redirection returns what CLIENT GETREDIR answers.
func (c *conn) redirection() int64 {
	switch t := c.tracker; {
	case t == nil:
		return -1
	case t.target == nil:
		return 0
	default:
		return t.target.id
	}
}

func (c *conn) trackingInfo() {
	t, flags := &tracker{}, []string{"off"}
	if c.tracker != nil {
		t = c.tracker
		flags = flagNames(namedFlag{true, "on"}, namedFlag{t.broadcast, "bcast"}, namedFlag{t.optIn, "optin"}, namedFlag{t.optIn && t.caching, "caching-yes"},
			namedFlag{t.optOut, "optout"}, namedFlag{t.optOut && t.caching, "caching-no"}, namedFlag{t.noLoop, "noloop"}, namedFlag{t.broken, "broken_redirect"})
	}
	c.mapping(3)
	c.text("flags")
	c.set(len(flags))
	c.texts(flags...)
	c.text("redirect")
	c.int(c.redirection())
	c.text("prefixes")
	c.array(len(t.prefixes))
	c.texts(t.prefixes...)
}

// keepTracking runs between the requests of a client that tracks. A broadcast has to follow the
// selected database although the client may never use it, so the client may be away afterwards.
func (c *conn) keepTracking() {
	t := c.tracker
	lacks := t.broadcast && t.on == nil && !c.l.now.Before(t.attachAt)
	if lacks && c.wait != nil && !c.away { // A blocked client cannot leave the loop, and has its database open.
		if tx := c.l.tryTurn(c.wait.db); tx != nil {
			t.attach(tx, c.wait.db, alias{c.user, c.dbName})
		} else {
			t.attachAfter(farPause)
		}
	}
	if c.stopped() {
		return
	}
	if c.far != nil && c.far.stale && len(c.far.starts) == 0 {
		c.leaveFar()
	}
	as := alias{c.user, c.dbName}
	switched := t.as.user != as.user || t.broadcast && t.as != as
	if t.on != nil && switched {
		t.lose()
	}
	if !t.broadcast || t.on != nil || c.far != nil || c.l.now.Before(t.attachAt) {
		return
	}
	goOn := func() {} // Resuming the client calls keepTracking again.
	o := c.l.s.known(c.user, c.dbName)
	if o == nil || o.DB == c.l.s.empty {
		c.await(c.dbName, true, goOn, func(err error) {
			switch there := errors.As(err, new(*Elsewhere)); {
			case there && !c.relayed:
				c.leaveFar()
				c.goFar(true, goOn, t.attachFailed)
			case c.relayed && (there || errors.Is(err, atoll.ErrClosed)):
				t.pending.moved = true
				fallthrough
			default:
				t.attachFailed(err)
			}
		})
	} else if tx := c.l.tryTurn(o.DB); tx == nil {
		c.awaitTurn(o.DB, goOn)
	} else {
		c.db = o // This keeps the database open.
		t.attach(tx, o.DB, as)
	}
}

// attachFailed leaves the client of a broadcast with an empty cache, until the next try.
func (t *tracker) attachFailed(err error) {
	t.c.l.s.log.Debug("no database for a client that tracks keys; retrying", "peer", t.c.peer, "err", err)
	t.gap = true
	t.invalidateAll()
	t.attachAfter(attachAgain)
}

func (t *tracker) attachAfter(pause time.Duration) {
	c := t.c
	t.attachAt = time.Now().Add(pause)
	time.AfterFunc(pause, func() {
		c.l.post(func() {
			t.attachAt = time.Time{}
			c.goOn()
		})
	})
}
