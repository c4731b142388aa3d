package s3

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const (
	// idle is how long a client may take to send or take the next bytes.
	idle = time.Minute
	// refusalPause is how long a sender has to notice that its upload was refused.
	refusalPause = 500 * time.Millisecond
)

// Key is a valid access key.
type Key struct {
	ID, Secret string
	User       string
	Admin      bool
	ReadOnly   bool
	// Bucket and Prefix, unless empty, limit the key to some objects.
	Bucket, Prefix string
	// BucketOwner must own Bucket. It is set whenever Bucket is.
	BucketOwner string
	// BucketID, unless 0, is the only bucket that the key reaches under that name.
	BucketID atoll.MediumID
	// OnlyBuckets, unless empty, has the only buckets that the key reaches. It then creates none.
	OnlyBuckets []atoll.MediumID
	// Granted, unless nil, reports whether the user may read or write a bucket's objects, as its owner or by a grant.
	Granted func(b Bucket, write bool) bool
}

// Bucket is a bucket's record.
type Bucket struct {
	Name    string
	Version string // Version is empty for the working state.
	ID      atoll.MediumID
	Owner   string
	Created time.Time
	// Encrypted says that all of the bucket's data are encrypted at rest.
	Encrypted bool
	Rules     *Rules // Rules is shared, and must not be changed.
}

// Handle is the use of a bucket by one request. It has either Files or Primary.
type Handle struct {
	// Files is a client without the option Hold, which other requests may share.
	Files *fs.Client
	// Locator, unless nil, finds the blocks of Files for the forwarding server.
	Locator volume.Locator
	// Primary sends a request to ServePeer at the bucket's primary.
	Primary http.RoundTripper
	// Replicas, unless nil, reads at the locations that Primary gives.
	Replicas *locate.Reader
	// Leave releases the handle. stale says that the bucket may be elsewhere by now.
	Leave func(stale bool)
	// AllowVersions must succeed before Files gets versioning. It is nil if Files cannot be changed.
	AllowVersions func(ctx context.Context) error
	// Delete removes the bucket if check, which runs while no other request does, returns nil. Files is
	// unusable afterwards.
	Delete func(ctx context.Context, check func() error) error
}

// Backend has the keys and buckets. Its errors have the kinds of package atoll.
type Backend interface {
	// Key returns ErrNotExist for a key that is unknown, revoked or expired.
	Key(ctx context.Context, id string) (*Key, error)
	// May reports whether a key's user has an owner's rights, which no grant gives.
	May(key *Key, owner string) bool
	// Buckets lists those that a key's user may use, ordered by name.
	Buckets(ctx context.Context, key *Key) ([]Bucket, error)
	// Find returns a bucket's record, whoever asks.
	Find(ctx context.Context, name string) (Bucket, error)
	// Create makes a bucket for a key's user. It returns ErrExist if the name is taken.
	Create(ctx context.Context, key *Key, name string) error
	// Configure changes a bucket's rules. When it returns, every server follows the new ones. An error of change calls it off.
	Configure(ctx context.Context, b Bucket, change func(*Rules) error) error
	// Open opens a bucket for a key's user, or for its owner if key is nil. ErrUnavailable asks for a retry.
	Open(ctx context.Context, key *Key, b Bucket, write bool) (Handle, error)
}

// Options configure a Gateway.
type Options struct {
	Backend Backend
	// Domains are those whose subdomains name buckets, besides localhost.
	Domains []string
	// Memory is for the buffers of requests.
	Memory *budget.Share
	// Locations tells other servers where the data of a GET are, if it has at least MinReplicaRead bytes.
	Locations      *locate.Server
	MinReplicaRead int
	Log            *slog.Logger
	// Healthy returns an error while clients should use another server.
	Healthy func() error
	// LongestLock returns the cap on retention, or 0. Nil stands for none.
	LongestLock func() time.Duration
	// Clock dates retentions. Nil stands for the machine's.
	Clock *clock.Clock
	// Hold, unless nil, calls end with the error of check once that refuses a key and a bucket as they are then, unless
	// release was called before. key is nil for an anonymous client, and check gets nil for a key that has ended.
	Hold func(key *Key, b Bucket, check func(*Key, Bucket) error, end func(error)) (release func())
	// Attempt, unless nil, is auth.Service.Attempt. It gets the signatures of keys whose secrets could be guessed.
	Attempt func(ctx context.Context, id, signature string, right bool) error
	// Note, unless nil, records an event about a bucket. Count does so too, and sums up repetitions.
	Note, Count func(ctx context.Context, bucket, text string)
}

// Gateway answers S3 requests.
type Gateway struct {
	Options
	metrics *metrics
	grace   time.Duration // A request that has lost its right may take this long to send the refusal.
}

// New returns a gateway. It holds nothing between requests.
func New(o Options) *Gateway {
	o.Clock = clock.OrMachine(o.Clock)
	if o.LongestLock == nil {
		o.LongestLock = func() time.Duration { return 0 }
	}
	return &Gateway{Options: o, metrics: newMetrics(), grace: time.Second}
}

// ServeHTTP answers a client.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for _, name := range []string{headerBucket, headerKey, headerLocate, headerScheme} {
		r.Header.Del(name)
	}
	q := g.newRequest(w, r, false)
	defer g.metrics.count(q)
	q.serve()
}

// ServePeer answers another server of the cluster.
func (g *Gateway) ServePeer(w http.ResponseWriter, r *http.Request) { g.newRequest(w, r, true).serve() }

func (q *request) serve() {
	defer q.claim.Release()
	err := q.prepare()
	switch {
	case err != nil:
	case q.op.name == "Health":
		err = q.op.do(q)
	default:
		err = q.whileAllowed(q.tryThroughTakeover)
	}
	if err == errAccessDenied && q.op.name == "Preflight" {
		err = q.defaultPreflight()
	}
	if h := q.w.Header(); err == errAccessDenied && h.Get("Access-Control-Allow-Origin") == "" {
		h.Del("Vary") // It would reveal that the bucket exists.
	}
	if err != nil {
		q.fail(err)
	}
	// Closing with unread data resets the connection, and the sender may see that before the refusal. Package http
	// pauses for this reason, but not after "100 Continue".
	sending := q.r.Header.Get("Expect") != "" && q.body.received.Load() > 0 && !q.body.passedOn()
	if sending && q.status >= 400 && http.NewResponseController(q.w).Flush() == nil {
		_ = retry.Sleep(q.ctx, refusalPause) // The server may stop sooner.
	}
}

// tryThroughTakeover runs the operation, again if the primary has changed and that is safe.
func (q *request) tryThroughTakeover() error {
	return await.Primary(q.ctx, false, func() (await.Outcome, error) {
		err := q.try()
		switch {
		case !q.body.rewind() || q.status != 0 || !transient(err):
			return await.Done, err
		case q.committed:
			return await.Unknown, err
		case q.peer:
			return await.Done, errMisdirected
		}
		return await.NotSent, err
	})
}

// transient reports whether an error may be over once a bucket has a new primary.
func transient(err error) bool {
	return await.PrimaryLost(err) || errors.Is(err, atoll.ErrUnavailable)
}

// try authorizes the request and runs its operation once.
func (q *request) try() (err error) {
	if q.op.scope != serviceScope {
		if q.bucket, err = q.findBucket(q.bucketName); err != nil {
			return err
		}
		q.allowOrigin()
	}
	if err := q.authorizeWithACLs(); err != nil {
		return err
	}
	if !q.op.opens && (q.bucket.Version == "" || q.op.scope == openScope) { // Only opening shows whether a version exists.
		return q.op.do(q)
	}
	if err := q.body.readAheadIfSmall(); err != nil {
		return err
	}
	if q.r.ContentLength != 0 { // Even an operation that ignores its body has waited for it.
		if err := q.confirmKey(q.ctx); err != nil {
			return err
		}
	}
	if q.handle, err = q.open(q.bucket, q.op.writes); err != nil {
		return err
	}
	defer func() { q.handle.Leave(transient(err)) }()
	if q.handle.Primary != nil {
		return q.forward()
	}
	q.store = store{q.handle.Files}
	if err := cmp.Or(q.confirmEncryption(), q.reconcileLock()); err != nil {
		return err
	}
	err = q.op.do(q)
	q.noteOutcome(err)
	if _, ok := errors.AsType[*apiError](err); ok && q.op.name != "DeleteBucket" {
		if err := q.store.SyncObjects(); err != nil { // The refusal may rest on another request's change (OB2).
			return err
		}
	}
	return err
}

func (q *request) open(b Bucket, write bool) (Handle, error) {
	key := q.key
	if key != nil && !q.mayUse(b, false) { // The bucket's policy has allowed the request.
		key = nil
	}
	handle, err := q.Backend.Open(q.ctx, key, b, write)
	if errors.Is(err, atoll.ErrNotExist) {
		err = errNoSuchBucket
	}
	return handle, err
}
