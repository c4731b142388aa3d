package resp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	// sourceTimeout is how long the source may be silent. It pings its replicas every 10 s.
	sourceTimeout = 2 * time.Minute
	// ackEvery is how often the durable offset is reported to the source, whose WAIT depends on it.
	ackEvery = 200 * time.Millisecond
	// The pause before a new connection doubles between these.
	firstRetry = 250 * time.Millisecond
	lastRetry  = 30 * time.Second
)

// These are the phases of a follower, as ROLE names them.
const (
	phaseConnect   = "connect"
	phaseSync      = "sync"
	phaseConnected = "connected"
	phaseFailed    = "failed" // This lasts until REPLICAOF, and the database stays read-only.
)

// follower makes a database a replica of one database of a Redis server. It imports a snapshot, all
// or nothing, and then replays the source's commands. It lives in memory, with the source's password: when
// the database closes here, it ends, and leaves the database read-only (interrupted).
type follower struct {
	s          *Server
	user, name string
	source     endpoint
	o          ImportOptions
	cancel     func()
	done       chan struct{}

	// The goroutine of run owns these fields.
	held          opened
	im            *importer // im is nil unless the database has the source's state at position.
	log           commandLog
	replicationID string // This is the source's replication ID.
	position      int64  // position is the replication offset after the last command that was sent.

	mu    sync.Mutex
	state followerStatus
}

// followerStatus is what others may know of a follower.
type followerStatus struct {
	phase  string
	err    error // err is the last error, or nil while connected.
	db     *db.DB
	replay *replay // replay belongs to the last complete snapshot. It is nil before the first.
}

func (st followerStatus) offset() int64 {
	if st.replay == nil {
		return -1
	}
	return st.replay.reached.Load()
}

func (st followerStatus) describe() string {
	if st.err == nil {
		return st.phase
	}
	return st.phase + ": " + st.err.Error()
}

func (f *follower) status() followerStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *follower) update(change func(*followerStatus)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.state)
}

func (f *follower) enter(phase string, err error) {
	f.update(func(st *followerStatus) { st.phase, st.err = phase, err })
}

// stop ends replication, and returns a remark if the database lacks some of the source's data.
func (f *follower) stop() (remark string) {
	before := f.status()
	f.cancel()
	<-f.done
	switch {
	case f.status().replay == nil:
		return " but nothing was copied yet: the database is as it was"
	case before.phase != phaseConnected:
		return " but the database may be behind its source, for its state was " + before.describe()
	}
	return ""
}

var errInterrupted = errors.New("following has ended, as by a restart, failover or restore; repeat REPLICAOF, or send REPLICAOF NO ONE")

// interrupted returns a failed follower that stands for the one which a replica has lost. It returns nil if d is nil or
// no replica.
func interrupted(d *db.DB) *follower {
	if d == nil || d.Source() == "" {
		return nil
	}
	host, port, _ := net.SplitHostPort(d.Source()) // It is an endpoint's address.
	n, _ := strconv.ParseInt(port, 10, 64)
	return &follower{source: endpoint{host: host, port: n}, state: followerStatus{phase: phaseFailed, err: errInterrupted, db: d}}
}

// hold opens the database and makes it read-only.
func (f *follower) hold() error {
	d, err := f.s.o.Replace(f.s.life, f.user, f.name, nil)
	if err != nil {
		return err
	}
	d.DB.SetReplaying(true)
	f.take(opened{Database: d})
	return nil
}

func (f *follower) take(o opened) {
	f.held.leave()
	f.held = o
	f.update(func(st *followerStatus) { st.db, st.phase = o.DB, cmp.Or(st.phase, phaseConnect) })
}

// run follows until ctx ends or the database is closed.
func (f *follower) run(ctx context.Context) {
	log := f.s.log.With("db", f.name, "user", f.user, "source", f.source.address())
	log.Info("database follows a Redis server")
	defer func() {
		f.forget()
		f.held.DB.SetReplaying(false)
		f.held.leave()
		log.Info("database follows no more", "offset", f.status().offset())
	}()
	backoff := retry.NewBackoff(firstRetry, lastRetry)
	for {
		err := f.connect(ctx)
		if ctx.Err() != nil {
			return
		}
		if f.status().phase == phaseConnected {
			backoff.Reset()
		}
		if errors.Is(err, errOtherDatabase) || errors.Is(err, atoll.ErrUnavailable) && f.held.DB.Err() == nil {
			// A new snapshot helps.
			f.forget()
		} else if !errors.Is(err, errLink) && !errors.Is(err, atoll.ErrBusy) && !errors.As(err, new(refusal)) {
			f.enter(phaseFailed, err)
			log.Error("database cannot follow its source any further; see ROLE, and repeat REPLICAOF", "err", err)
			for f.wait(ctx, time.Second) {
			}
			return
		}
		f.enter(phaseConnect, err)
		log.Warn("database reconnects to its source", "err", err)
		if !f.wait(ctx, backoff.Next()) {
			return
		}
	}
}

// wait sleeps for pause, and reports whether replication should continue.
func (f *follower) wait(ctx context.Context, pause time.Duration) bool {
	return retry.Sleep(ctx, pause) == nil && f.held.DB.Err() == nil
}

// forget lets the commands that were sent finish, and gives up the position.
func (f *follower) forget() {
	if f.im != nil {
		_ = f.im.replay.drain() // A failure leaves the offset where it was.
		f.im.close()
		f.im = nil
	}
}

// connect follows over one connection, and returns why that has ended.
func (f *follower) connect(ctx context.Context) (err error) {
	release := func() {}
	defer func() { release() }()
	if f.im == nil { // Memory is reserved first, so that the source takes no snapshot in vain.
		if release, err = f.s.ReserveImport(ctx); err != nil {
			return err
		}
	}
	link, err := f.source.dial(ctx, sourceTimeout)
	if err != nil {
		return err
	}
	defer link.close()
	if _, err := link.ask(words("REPLCONF", "capa", "eof", "capa", "psync2")...); err != nil {
		return err
	}
	// Valkey sends hash fields that expire only to a replica that names a version which has them.
	// Redis refuses the option, and a broken link fails again below.
	_, _ = link.ask(words("REPLCONF", "version", "9.1.0")...)
	request := words("PSYNC", "?", "-1")
	if f.im != nil {
		request = words("PSYNC", f.replicationID, strconv.FormatInt(f.position+1, 10))
	}
	reply, err := link.ask(request...)
	if err != nil {
		return err
	}
	var r *rdb.Reader
	switch parts := strings.Split(reply, " "); {
	case parts[0] == "CONTINUE" && f.im != nil:
		r = f.im.reader(ctx, link.in)
		if len(parts) > 1 {
			f.replicationID = parts[1]
		}
	case parts[0] == "FULLRESYNC" && len(parts) == 3:
		if f.im != nil {
			f.forget()
			release, err = f.s.ReserveImport(ctx)
		}
		if err == nil {
			f.position, err = strconv.ParseInt(parts[2], 10, 64)
		}
		if err == nil {
			f.replicationID = parts[1]
			r, err = f.load(ctx, link)
		}
	default:
		err = fmt.Errorf("it answers PSYNC with %.100q: %w", reply, errLink)
	}
	release()
	if err != nil {
		return err
	}
	return f.stream(link, r)
}

// load replaces the database by the source's snapshot, and returns the reader of what follows it.
func (f *follower) load(ctx context.Context, link *outbound) (r *rdb.Reader, err error) {
	f.enter(phaseSync, nil)
	head, err := link.line()
	if err != nil {
		return nil, err
	}
	if head[0] != '$' {
		return nil, fmt.Errorf("it sends %.100q for a snapshot: %w", head, errLink)
	}
	if err := f.held.DB.Err(); err != nil { // The database was restored or imported while the source was busy.
		return nil, err
	}
	var im *importer
	d, err := f.s.o.Replace(ctx, f.user, f.name, func(d *db.DB) (err error) {
		if im, err = f.s.beginImport(ctx, d, f.o); err != nil {
			return err
		}
		r = im.reader(ctx, link.in)
		if err := im.snapshot(ctx, r); err != nil {
			return err
		}
		if mark, ok := strings.CutPrefix(head, "$EOF:"); ok {
			return r.Expect([]byte(mark))
		}
		return nil
	})
	if err != nil {
		if im != nil {
			im.close()
		}
		return nil, cmp.Or(f.hold(), err) // The database was reopened.
	}
	f.take(opened{Database: d})
	f.im, f.log = im, commandLog{selected: r.StreamDatabase()}
	im.replay.reached.Store(f.position)
	f.update(func(st *followerStatus) { st.replay = im.replay })
	return r, nil
}

// stream replays the source's commands.
func (f *follower) stream(link *outbound, r *rdb.Reader) error {
	f.enter(phaseConnected, nil)
	im, d := f.im, f.held.DB
	quit := make(chan struct{})
	var acks sync.WaitGroup
	acks.Go(func() { acknowledge(link, im.replay, d, quit) })
	defer acks.Wait()
	defer close(quit)
	for base := f.position - r.Offset(); ; {
		a, err := r.Command()
		if err == nil {
			err = im.command(&f.log, a, f.position)
		}
		if err == nil {
			f.position = base + r.Offset()
			if !f.log.inMulti {
				err = im.replay.mark(f.position)
			}
		}
		if err != nil {
			link.close()
			return cmp.Or(im.replay.drain(), d.Err(), err)
		}
	}
}

// acknowledge tells the source what is durable, until quit. It closes the link when the replay or
// the database has failed, which the reader of an idle source would not notice.
func acknowledge(link *outbound, r *replay, d *db.DB, quit <-chan struct{}) {
	defer link.close()
	tick := time.NewTicker(ackEvery)
	defer tick.Stop()
	for d.Err() == nil && link.send(words("REPLCONF", "ACK", strconv.FormatInt(r.reached.Load(), 10))...) == nil {
		select {
		case <-tick.C:
		case <-r.failed:
			return
		case <-quit:
			return
		}
	}
}
