package resp

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// A link is a connection on which this server subscribes, at another one, to all that the clients of one user have
// subscribed to here. The other server treats it as any subscriber, so its messages are in order and report only
// durable changes. relay.go has the loop's side.

// linkPauseMax is the longest pause between tries to connect.
const linkPauseMax = time.Second

// topic is what a client can subscribe to.
type topic struct {
	command string // The command is subscribe, psubscribe or ssubscribe.
	name    string
}

// delivery is a published message on its way to the subscribers of one topic.
type delivery struct {
	topic   topic
	channel string
	payload []byte
}

// linkSet is the links of one user to all other servers.
type linkSet struct {
	s    *Server
	user string
	life context.Context
	stop context.CancelFunc

	mu       sync.Mutex
	counts   map[topic]int // counts has the number of subscribers at this server.
	shared   map[string]sharedSetting
	version  uint64           // version rises with each change of counts or shared.
	links    map[string]*link // The key identifies a server.
	heard    map[string]bool  // These servers have answered on some connection.
	progress chan struct{}    // progress is closed and replaced to wake await.
	peers    <-chan struct{}  // peers is closed when links may no longer match the servers.
}

// link is the state of one link. Its set's mutex guards it.
type link struct {
	stop      context.CancelFunc
	wake      chan struct{}
	changed   map[topic]bool // These topics are not sent yet. The map is nil without a connection.
	confirmed uint64         // The other server has confirmed this version.
	down      bool           // The last try to connect has failed.
	server    string
}

// newLinkSet links a user to the other servers, until the set is stopped or the server closed.
func (s *Server) newLinkSet(user string) *linkSet {
	ctx, stop := context.WithCancel(s.running)
	set := &linkSet{s: s, user: user, life: ctx, stop: stop, counts: map[topic]int{}, version: 1, links: map[string]*link{},
		heard: map[string]bool{}, progress: make(chan struct{})}
	changed := set.match()
	s.l.wg.Go(func() {
		for closedInTime(ctx, changed) {
			changed = set.match()
		}
	})
	return set
}

// match gives each other server a link, and returns a channel that closes when the set of servers may have changed.
func (set *linkSet) match() <-chan struct{} {
	peers, changed := set.s.o.Peers()
	set.mu.Lock()
	defer set.mu.Unlock()
	for id, l := range set.links {
		if peers[id] == nil {
			l.stop()
			delete(set.links, id)
		}
	}
	for id, peer := range peers {
		if set.links[id] == nil {
			ctx, stop := context.WithCancel(set.life)
			l := &link{server: id, stop: stop, wake: make(chan struct{}, 1)}
			set.links[id] = l
			set.s.l.wg.Go(func() { set.keep(ctx, l, peer) })
		}
	}
	set.peers = changed
	set.notify()
	return changed
}

// notify wakes the callers of await. The caller holds the mutex.
func (set *linkSet) notify() {
	close(set.progress)
	set.progress = make(chan struct{})
}

// count changes the number of a topic's subscribers.
func (set *linkSet) count(t topic, delta int) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.counts[t] += delta
	if set.counts[t] == 0 {
		delete(set.counts, t)
	}
	for _, l := range set.links {
		if l.changed != nil {
			l.changed[t] = true
		}
	}
	set.send()
}

// setShared passes settings on.
func (set *linkSet) setShared(settings map[string]sharedSetting) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.shared = settings
	set.send()
}

// send has the links send what has changed. The caller holds the mutex.
func (set *linkSet) send() {
	set.version++
	for _, l := range set.links {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// idle reports whether the set has neither subscriptions nor settings.
func (set *linkSet) idle() bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	return len(set.counts) == 0 && len(set.shared) == 0
}

// pending returns the present version, and whether a server has yet to confirm it.
func (set *linkSet) pending() (version uint64, pending bool) {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.version, set.lacks(set.version)
}

// lacks reports whether a server that can be reached may lack a version. The caller holds the mutex.
func (set *linkSet) lacks(version uint64) bool {
	select {
	case <-set.peers:
		return true
	default:
	}
	for _, l := range set.links {
		if !l.down && l.confirmed < version {
			return true
		}
	}
	return false
}

// await waits until all servers that can be reached have a version, for Options.ConfirmTimeout at most.
func (set *linkSet) await(version uint64) {
	ctx, cancel := context.WithTimeout(set.life, set.s.o.ConfirmTimeout)
	defer cancel()
	for {
		set.mu.Lock()
		lacks, progress := set.lacks(version), set.progress
		set.mu.Unlock()
		if !lacks || !closedInTime(ctx, progress) {
			return
		}
	}
}

// keep keeps a link connected until ctx ends.
func (set *linkSet) keep(ctx context.Context, l *link, peer *Elsewhere) {
	backoff := retry.NewBackoff(farPause, linkPauseMax)
	for {
		f, err := peer.begin(ctx, guest{User: set.user, DB: "db0", Proto: 3, Link: true})
		if err == nil {
			err = set.serve(ctx, l, f)
		}
		set.mu.Lock()
		if l.confirmed > 0 {
			backoff.Reset()
		}
		l.changed, l.confirmed, l.down = nil, 0, true
		set.notify()
		set.mu.Unlock()
		if backoff.Wait(ctx) != nil {
			return
		}
		set.s.log.Debug("no link for messages from another server; retrying", "user", set.user, "err", err)
	}
}

// serve runs a link on one connection, until that fails.
func (set *linkSet) serve(ctx context.Context, l *link, f *far) error {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { _ = f.nc.Close() })
	set.mu.Lock()
	l.down, l.changed = false, make(map[topic]bool, len(set.counts))
	for t := range set.counts {
		l.changed[t] = true
	}
	set.mu.Unlock()
	writer.Go(func() {
		defer cancel()
		for {
			if _, err := f.nc.Write(set.changes(l)); err != nil {
				return // The reader reports the error.
			}
			select {
			case <-l.wake:
			case <-ctx.Done():
				return
			}
		}
	})
	return set.receive(ctx, l, f.r)
}

// changes returns the requests that bring the other server up to date. It confirms them by
// answering the last.
func (set *linkSet) changes(l *link) (p []byte) {
	add := func(a ...string) { p = appendRequest(p, words(a...)...) }
	set.mu.Lock()
	defer set.mu.Unlock()
	for t := range l.changed {
		if n := set.counts[t]; n > 0 {
			add(t.command, t.name)
			add("pubsub", linkSubscribers, t.command, t.name, strconv.Itoa(n))
		} else {
			add(t.command[:len(t.command)-len("subscribe")]+"unsubscribe", t.name)
		}
	}
	l.changed = map[topic]bool{}
	for name, setting := range set.shared {
		add("pubsub", linkSetting, name, strconv.FormatInt(setting.stamp, 10), setting.value)
	}
	add("echo", strconv.FormatUint(set.version, 10))
	return p
}

// receive takes what the other server sends. It reads on only when the loop has delivered that.
func (set *linkSet) receive(ctx context.Context, l *link, r *bufio.Reader) error {
	for first := true; ; {
		var list []delivery
		var confirmed uint64
		for size := 0; size == 0 || r.Buffered() > 0 && size < readSize; {
			reply, err := appendReply(nil, r)
			if err != nil {
				return fmt.Errorf("%v: %w", err, atoll.ErrUnreachable)
			}
			size += len(reply)
			switch a := bulkStrings(reply); {
			case reply[0] == '$' && len(a) == 1:
				confirmed, _ = strconv.ParseUint(string(a[0]), 10, 64)
			case len(a) == 3 && string(a[0]) == "message":
				list = append(list, delivery{topic{"subscribe", string(a[1])}, string(a[1]), a[2]})
			case len(a) == 3 && string(a[0]) == "smessage":
				list = append(list, delivery{topic{"ssubscribe", string(a[1])}, string(a[1]), a[2]})
			case len(a) == 4 && string(a[0]) == "pmessage":
				list = append(list, delivery{topic{"psubscribe", string(a[1])}, string(a[2]), a[3]})
			}
		}
		set.mu.Lock()
		gap := first && confirmed > 0 && set.heard[l.server]
		set.mu.Unlock()
		if len(list) > 0 || gap {
			done := make(chan struct{})
			if !set.s.l.post(func() { set.s.deliver(set.user, list, gap); close(done) }) {
				return io.EOF
			}
			if !closedInTime(ctx, done) {
				return ctx.Err()
			}
		}
		if confirmed > 0 {
			set.mu.Lock()
			first, set.heard[l.server], l.confirmed = false, true, confirmed
			set.notify()
			set.mu.Unlock()
		}
	}
}

// bulkStrings returns the strings at the beginning of a reply that appendReply has read: a
// string, or a push of some.
func bulkStrings(reply []byte) (list [][]byte) {
	if reply[0] == '>' {
		_, reply, _ = bytes.Cut(reply, []byte("\r\n"))
	}
	for len(reply) > 0 && reply[0] == '$' {
		head, rest, _ := bytes.Cut(reply[1:], []byte("\r\n"))
		n, err := strconv.Atoi(string(head))
		if err != nil || n < 0 || n > len(rest)-2 {
			break
		}
		list, reply = append(list, rest[:n]), rest[n+2:]
	}
	return list
}
