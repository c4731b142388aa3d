package catalog

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Catalog is typed access to what all of a cluster agree on. Open loads the
// cluster's state and one goroutine keeps it up to date. All methods may be
// called concurrently.
//
// Every change is a transaction on revisions or epochs. When its answer is
// lost, the same transaction is sent again: its conditions let it happen once at
// most, and the mark of its writer tells whether it happened. A change that
// returns ErrTimeout may or may not have been done; after any other error it was
// not, or (ErrConflict, ErrFenced) somebody else changed the same thing since.
//
// Most methods belong to the parts in parts.go. Catalog itself has backups, upgrades, the cluster's key,
// and small records such as settings, schedules and usage.
type Catalog struct {
	*client
	*AccessKeyRecords
	*CopysetRecords
	*EventLog
	*HeadRecords
	*MediaRecords
	*NodeRecords
	*Reconciler
	*RemoteRecords
	*Sessions
	*Tree
	*TrustRecords
	*UserRecords

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// client is what all parts share: reads and transactions that outlast lost answers, and the watched State.
type client struct {
	kv      KV
	log     *slog.Logger
	metrics *Metrics
	random  *lockedReader
	clock   *clock.Clock
	state   atomic.Pointer[view]
	ends    sessionEnds

	reads, writes patience
	slots         writeSlots

	unfollow atomic.Pointer[context.CancelFunc] // ends the present watch
}

// Options of OpenWith.
type Options struct {
	Log     *slog.Logger
	Metrics *Metrics
	// Rand gives the bytes of new identities and of writers' marks; nil for
	// crypto/rand. It is read under a lock.
	Rand io.Reader
	// Clock is this process's clock; nil for the machine's.
	Clock *clock.Clock
}

const (
	// One request within a call may take so long, at first and at most, unless the store is slow (patience.go): what a
	// follower passed on to a leader that died is lost without an error, so
	// waiting longer does not help, and asking again is harmless.
	tryFirst   = 500 * time.Millisecond
	tryTimeout = 2 * time.Second
	retryWait  = 20 * time.Millisecond // before a request is repeated, doubling
	retryMax   = 500 * time.Millisecond
	alarmWait  = 5 * time.Second // for a Maintainer to clear the NOSPACE alarm
	maxRaces   = 32              // decisions that may be taken anew because others were faster
)

// Open is OpenWith for callers with nothing to say but where to log.
func Open(ctx context.Context, kv KV, log *slog.Logger) (*Catalog, error) {
	return OpenWith(ctx, kv, Options{Log: log})
}

// OpenWith loads the cluster's state and starts to watch it. The caller closes
// kv after the Catalog. ErrVersion when the cluster is newer than this program.
func OpenWith(ctx context.Context, kv KV, opts Options) (*Catalog, error) {
	c := assemble(&client{kv: kv, log: opts.Log, metrics: opts.Metrics, random: &lockedReader{r: opts.Rand}, clock: clock.OrMachine(opts.Clock)})
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	if c.random.r == nil {
		c.random.r = rand.Reader
	}
	ctx, done := bound(ctx)
	defer done()
	raw, err := c.load(ctx)
	if err != nil {
		return nil, fmt.Errorf("load the catalog: %w", err)
	}
	first, err := newView(raw)
	if err != nil {
		return nil, fmt.Errorf("load the catalog: %w", err)
	}
	c.clock.SetRecord(first.clock)
	c.state.Store(first)
	watching, cancel := context.WithCancel(context.Background())
	c.cancel = cancel
	c.wg.Go(func() { c.watch(watching, raw) })
	return c, nil
}

// Close stops watching. State keeps its last answer. Sessions are closed by
// whoever opened them, before.
func (c *Catalog) Close() error {
	c.cancel()
	c.wg.Wait()
	return nil
}

// Init records the cluster at its first start, or returns the record that is
// there. A zero ID is drawn. ErrIdentity when a given ID is not the cluster's.
func (c *Catalog) Init(ctx context.Context, want Cluster) (Cluster, error) {
	ctx, done := bound(ctx)
	defer done()
	given := !want.ID.IsZero()
	if !given {
		want.ID = c.newUUID()
	}
	if want.Created.IsZero() {
		want.Created = now()
	}
	res, err := c.putStateAt(ctx, keyCluster, 0, want)
	switch {
	case err == nil:
		return want, nil
	case err != errRaced:
		return Cluster{}, fmt.Errorf("record cluster %v: %w", want.ID, err)
	}
	var have Cluster
	if err := decode(res.Got[0], &have); err != nil {
		return Cluster{}, fmt.Errorf("read the cluster's record: %w", err)
	}
	if given && have.ID != want.ID {
		return Cluster{}, fmt.Errorf("join cluster %v: this catalog is of cluster %v: %w", want.ID, have.ID, atoll.ErrIdentity)
	}
	return have, nil
}

// commit does a transaction that reads a key which it writes with the mark w, or
// if w is empty, whose first Read is one that it deletes. Lost answers are made good by asking again.
// It reports whether the transaction was done; Got is as it was before it, or
// why it was not.
func (c *client) commit(ctx context.Context, w string, t Txn) (res TxnResult, ok bool, err error) {
	err = c.slots.do(ctx, func() error {
		res, ok, err = c.commitNow(ctx, w, t)
		return err
	})
	return res, ok, err
}

// commitNow is commit without the wait for a slot, for the writes on which sessions depend.
func (c *client) commitNow(ctx context.Context, w string, t Txn) (TxnResult, bool, error) {
	start, unknown, backoff := time.Now(), false, retry.NewBackoff(retryWait, retryMax)
	before := c.rev()
	defer func() { c.metrics.took(time.Since(start).Seconds()) }()
	for limit := c.writes.first(); ; limit = c.writes.after(limit) {
		res, err := c.try(ctx, t, limit, &c.writes)
		c.seen(before, res.Rev)
		switch {
		case err == nil && res.OK:
			return res, true, nil
		case err == nil && unknown && wrote(w, &res):
			return res, true, nil
		case err == nil:
			c.metrics.conflict()
			return res, false, nil
		case errors.Is(err, atoll.ErrNoSpace) && w != "":
			// etcd applies the write that crosses its quota all the same.
			after, qerr := c.query(ctx, Txn{Read: t.Read})
			if qerr == nil && wrote(w, &after) {
				return after, true, nil
			}
			unknown = unknown || qerr != nil
			if time.Since(start) < alarmWait && retry.Sleep(ctx, retryMax) == nil {
				continue
			}
			if unknown {
				err = fmt.Errorf("%w: %w", atoll.ErrTimeout, err)
			}
			return res, false, err
		case definite(err) && unknown:
			return res, false, fmt.Errorf("%w: %w", atoll.ErrTimeout, err)
		case definite(err):
			return res, false, err
		}
		unknown = true
		c.metrics.noAnswer()
		if backoff.Wait(ctx) != nil {
			return res, false, fmt.Errorf("%w: %w", atoll.ErrTimeout, err)
		}
	}
}

// try sends a transaction once, and tells p how long its answer took.
func (c *client) try(ctx context.Context, t Txn, limit time.Duration, p *patience) (TxnResult, error) {
	ctx, done := context.WithTimeout(ctx, limit)
	defer done()
	start := time.Now()
	res, err := c.kv.Txn(ctx, t)
	if err == nil {
		p.answered(time.Since(start))
	}
	return res, err
}

// rev returns the revision of the state, 0 before there is one.
func (c *client) rev() int64 {
	if v := c.state.Load(); v != nil {
		return v.Rev
	}
	return 0
}

// wrote reports whether the keys show that the writer with mark w was there
// already, and corrects the revision.
func wrote(w string, res *TxnResult) bool {
	if w == "" {
		return res.Got[0].Mod == 0
	}
	for _, kv := range res.Got {
		if writer(kv) == w {
			res.Rev = kv.Mod
			return true
		}
	}
	return false
}

// definite reports whether the error says that nothing was done.
func definite(err error) bool {
	for _, kind := range []error{atoll.ErrInvalid, atoll.ErrTooLarge, atoll.ErrNoSpace,
		atoll.ErrNotExist, atoll.ErrClosed, atoll.ErrDenied, atoll.ErrVersion} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// read gets several keys at one revision, in order; Mod 0 where there is none.
func (c *client) read(ctx context.Context, keys ...string) ([]KeyValue, error) {
	res, err := c.query(ctx, Txn{Read: keys})
	return res.Got, err
}

// query runs a transaction that only reads, retrying while the store does not answer.
func (c *client) query(ctx context.Context, t Txn) (TxnResult, error) {
	backoff := retry.NewBackoff(retryWait, retryMax)
	for limit := c.reads.first(); ; limit = c.reads.after(limit) {
		sent := time.Now()
		res, err := c.try(ctx, t, limit, &c.reads)
		if err == nil {
			c.slots.noteRead(time.Since(sent))
			return res, nil
		}
		if definite(err) || backoff.Wait(ctx) != nil {
			return TxnResult{}, err
		}
	}
}

// mark draws the mark of one write.
func (c *client) mark() string {
	var b [8]byte
	c.random.fill(b[:])
	return hex.EncodeToString(b[:])
}

func (c *client) newUUID() (id atoll.UUID) {
	c.random.fill(id[:])
	return id
}

// NextMediumID draws the identity of a new medium; never 0.
func (c *Tree) NextMediumID() atoll.MediumID {
	for {
		var b [8]byte
		c.random.fill(b[:])
		if id := atoll.MediumID(binary.BigEndian.Uint64(b[:])); id != 0 {
			return id
		}
	}
}

// lockedReader is a source of random bytes for many goroutines.
type lockedReader struct {
	mu sync.Mutex
	r  io.Reader
}

// fill draws len(p) bytes. A machine without randomness cannot go on.
func (l *lockedReader) fill(p []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, err := io.ReadFull(l.r, p)
	atoll.Assert(err == nil, "read random bytes: %v", err)
}

func bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, atoll.RequestTimeout)
}

// now is the wall clock without its monotonic part, as records keep it.
func now() time.Time { return time.Now().UTC().Round(0) }
