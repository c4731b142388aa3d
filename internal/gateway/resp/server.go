package resp

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/mux"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Database is an open database as a user has it.
type Database struct {
	DB     *db.DB
	Writer bool   // whether the user may change it
	Leave  func() // is called when the server does not need it any more; may be nil

	// Medium identifies the database to ReleaseUnused.
	Medium atoll.MediumID
	// VersionOf is the medium of which this is a version; 0 for a working state.
	VersionOf atoll.MediumID
	// Access, if not nil, ends when the user loses the permissions with which it was opened.
	Access context.Context
	// Count, if not nil, is called for each request, with the Options.Origin of a forwarded one and "" otherwise.
	Count func(origin string, bytes int)
}

// User is who a client is. Users do not see each other's connections, messages and events.
type User struct {
	Name  string
	Admin bool // may change what concerns all clients, and see and end their connections
	// Login, if not nil, closes the connection when it ends.
	Login context.Context
}

// Options are what a server needs from the rest of Atoll.
type Options struct {
	// Open returns a database, or a version of one (name@version), for a user. With
	// create, one that does not exist is made.
	Open func(ctx context.Context, user, name string, create bool) (Database, error)
	// Replace lets load change a database whose primary is this server, all or nothing and with
	// nobody else on it. It returns the database, which does not move before Leave; with a nil load,
	// that is all it does. Without Replace, REPLICAOF is refused.
	Replace func(ctx context.Context, user, name string, load func(*db.DB) error) (Database, error)
	// SetSource durably sets the db.DB.Source of a database whose primary is this server. If it is nil, a database
	// becomes writable when its follower ends.
	SetSource func(ctx context.Context, user, name, source string) error
	// Peek tells of a database without opening it, or returns an *Elsewhere. It may be nil.
	Peek func(ctx context.Context, user, name string) (PeekResult, error)
	// Swap exchanges two numbered databases of a user and closes them, or returns an *Elsewhere for the
	// primary of the first. After an error other than ErrUnknownOutcome they are as they were. Without
	// Swap, SWAPDB is refused.
	Swap func(ctx context.Context, user, first, second string) error
	// Colocate moves some databases of a user to one primary. Without it, a transaction is refused if its
	// databases have several.
	Colocate func(ctx context.Context, user string, names []string) error
	// Revisions returns a number for each name of a user's databases, as of one moment. It is 0 for a
	// missing one, and changes whenever the name is given to a database. It may be nil without Swap.
	Revisions func(ctx context.Context, user string, names []string) ([]int64, error)
	// Login checks a password, and returns whose it is. Nil lets everyone in.
	Login func(ctx context.Context, user, password string) (User, error)
	// LoginOptional lets everyone in, as a nil Login does, but checks clients that name a user.
	LoginOptional bool
	// Admit, if not nil, is called with each new client. It returns the context for its calls of Login, and why it must
	// log in despite LoginOptional, or nil.
	Admit func(net.Conn) (context.Context, error)
	// Trusted is the administrator that clients are who need not log in; "default" if empty.
	Trusted string
	// Peers returns the other servers, by names that change when they restart, and a channel that
	// closes when they may have changed. Nil keeps messages at this server.
	Peers func() (map[string]*Elsewhere, <-chan struct{})
	// Topology makes the server a Sentinel. It may be nil.
	Topology Topology
	// Origin names the server at the other end of a connection to ServePeers. It may be nil.
	Origin func(*tls.ConnectionState) string
	// Flushed, unless nil, is called at the primary when a client empties a database. It must not wait.
	Flushed func(user, addr, name string)
	// Replaced, unless nil, is called there when a client gives a database other contents. It runs outside the loop.
	Replaced func(user, addr, name, how string)
	// Version is that of Atoll.
	Version string
	// MaxClients limits connections; 0 is 10000.
	MaxClients int
	// ConfirmTimeout is how long a subscription waits for another server to confirm it; 0 is 5 s. A
	// server that stalls loses its lease, and with it the link, sooner than that.
	ConfirmTimeout time.Duration
	// InfoTimeout is how long INFO waits for databases to open, for their primaries to answer and for
	// expiring keys to be counted; 0 is 2 s.
	InfoTimeout time.Duration
	// ScrapeTimeout is how long a scrape waits for the event loop before it omits this server's
	// metrics; 0 is 5 s.
	ScrapeTimeout time.Duration
	// Memory bounds the requests and replies of all connections together. It may be nil.
	Memory *budget.Pool
	Log    *slog.Logger
	// Threads share the work of the event loop.
	Threads Threads
	// NewPoller, if not nil, replaces the kernel's sockets and epoll.
	NewPoller func() Poller
}

// Server answers clients of Redis.
type Server struct {
	o            Options
	log          *slog.Logger
	l            *loop
	commands     map[string]*command
	commandsByID []*command
	runID        string // tells this run of the server from all others
	empty        *db.DB // stands for databases that nobody has written to
	rng          *rand.Rand
	started      time.Time

	running    context.Context // ends with Close
	endRunning context.CancelFunc
	serving    context.Context // serving ends after the loop, whose last replies need the links.
	endServing context.CancelFunc
	muxPool    muxPool

	life      context.Context // ends with Drain
	endLife   context.CancelFunc
	replays   sync.Map // the *db.DB of each replay, by its user
	followers followers
	swaps     swapQueue

	masterPorts  sync.Map     // masterPorts maps each port of ServeMaster to its name.
	sentinelPort atomic.Value // sentinelPort is the port of ServeSentinel, as a string.
	switches     switches     // Only the loop uses switches.
	yielding     bool         // yielding is set in the loop by YieldMasters.

	nextID atomic.Int64
	count  atomic.Int64 // clients
	total  atomic.Int64 // clients ever

	// Of the loop.
	maxBulk int
	cursors *cursors
	config  map[string]string
	events  string             // which keyspace events are published
	hubs    map[string]*hub    // by user
	dbs     map[string]*opened // by user and name
	opening map[string]*opening
	scripts scripts
	caches  caches

	stateBytes int // see mayKeep

	handovers handovers

	stats    map[string]*userStats // by user
	retired  totals                // what CONFIG RESETSTAT has taken from them
	rejected int64                 // connections

	links  map[string]*linkSet      // by user
	shared map[string]sharedSetting // by name, if ever set

	mu struct {
		sync.Mutex
		listeners map[net.Listener]struct{}
		closed    bool
	}
	wg sync.WaitGroup // listeners and TLS
}

// New starts a server that has no listeners yet.
func New(o Options) (*Server, error) {
	s := &Server{maxBulk: maxBulk, o: o, log: o.Log, started: time.Now(), rng: rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
		hubs: make(map[string]*hub), dbs: make(map[string]*opened), opening: make(map[string]*opening), stats: make(map[string]*userStats)}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if s.o.MaxClients == 0 {
		s.o.MaxClients = 10000
	}
	s.o.ConfirmTimeout = cmp.Or(o.ConfirmTimeout, 5*time.Second)
	s.o.InfoTimeout = cmp.Or(o.InfoTimeout, 2*time.Second)
	s.o.ScrapeTimeout = cmp.Or(o.ScrapeTimeout, 5*time.Second)
	s.o.LoginOptional = o.LoginOptional || o.Login == nil
	if s.o.Trusted == "" {
		s.o.Trusted = "default"
	}
	s.life, s.endLife = context.WithCancel(context.Background())
	s.running, s.endRunning = context.WithCancel(context.Background())
	s.serving, s.endServing = context.WithCancel(context.Background())
	s.muxPool.dials = make(map[string]*muxDial)
	s.links, s.shared = make(map[string]*linkSet), make(map[string]sharedSetting)
	s.cursors = newCursors()
	s.handovers = handovers{pending: map[*db.DB]context.Context{}, spanned: map[string]time.Time{}}
	s.scripts = newScripts(s)
	s.mu.listeners = make(map[net.Listener]struct{})
	s.commands, s.commandsByID = commandTable()
	s.nextID.Store(rand.Int64N(1<<20) << 32) // so that REDIRECT refuses the id of another server's client
	s.retired.here = s.newTally()
	s.runID = fmt.Sprintf("%016x%016x%08x", rand.Uint64(), rand.Uint64(), rand.Uint32())
	s.config = defaultConfig(s.o.MaxClients)
	var err error
	if s.empty, err = db.OpenMemory(db.Options{}); err != nil {
		return nil, fmt.Errorf("open the empty database: %w", err)
	}
	if s.l, err = newLoop(s); err != nil {
		return nil, errors.Join(err, s.empty.Close(context.Background()))
	}
	s.joinCaches() // The share may post to the loop from now on, and the loop counts in the share.
	s.l.wg.Go(s.l.lead)
	for _, name := range []budget.Name{budget.Redis, budget.RedisForwarded} {
		share := o.Memory.Share(name)
		share.OnPressure(func() { s.l.post(func() { s.l.evictStalled(share) }) })
	}
	return s, nil
}

// acceptAgain is how long to wait after a client could not be accepted.
const acceptAgain = 20 * time.Millisecond

// Serve accepts clients until the server or the listener is closed. A connection is a socket of
// the kernel or a *tls.Conn.
func (s *Server) Serve(ln net.Listener) error { return s.serve(ln, false) }

// ServePeers is Serve for other servers, which are trusted to say for whom they speak
// (Elsewhere). Each connection is a *tls.Conn.
func (s *Server) ServePeers(ln net.Listener) error { return s.serve(ln, true) }

func (s *Server) serve(ln net.Listener, relayed bool) error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return atoll.ErrClosed
	}
	s.mu.listeners[ln] = struct{}{}
	s.wg.Add(1)
	s.mu.Unlock()
	defer s.wg.Done()
	for {
		nc, err := ln.Accept()
		if err != nil {
			s.mu.Lock()
			closed := s.mu.closed || errors.Is(err, net.ErrClosed)
			if closed {
				delete(s.mu.listeners, ln)
			}
			s.mu.Unlock()
			if closed {
				return nil
			}
			s.log.Warn("client not accepted", "err", err) // such as too many open files: it may pass
			<-time.After(acceptAgain)
			continue
		}
		if tc, ok := nc.(*tls.Conn); ok {
			s.serveTLS(tc, relayed)
		} else if err := s.add(nc, nc, nil); err != nil {
			s.log.Debug("client refused", "err", err)
		}
	}
}

// Close ends all connections and returns when nothing of the server runs.
func (s *Server) Close() error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return nil
	}
	s.mu.closed = true
	for ln := range s.mu.listeners {
		ln.Close()
	}
	s.mu.Unlock()
	s.Drain()
	s.endRunning()
	s.l.post(s.l.beginStop)
	s.l.wg.Wait()
	s.caches.part.Leave()
	s.endServing()
	s.wg.Wait()
	return s.empty.Close(context.Background())
}

// add gives a socket to the loop; peer is who is at the other end, and g whom another
// server speaks for, nil for clients of our own.
func (s *Server) add(nc net.Conn, peer net.Conn, g *guest) error {
	var from *admitted
	if g == nil && s.o.Admit != nil { // Take closes the connection.
		from = new(admitted)
		from.ctx, from.distrust = s.o.Admit(peer)
	}
	fd, err := s.l.poller.Take(nc)
	if err != nil {
		return err
	}
	if !s.postConn(s.newConn(fd, peer, g, from)) {
		s.l.poller.CloseSocket(fd)
		return atoll.ErrClosed
	}
	return nil
}

func (s *Server) newConn(fd int, peer net.Conn, g *guest, from *admitted) *conn {
	id := s.nextID.Add(1)
	c := &conn{l: s.l, fd: fd, age: int32(id), id: id, peer: address(peer.RemoteAddr()), at: address(peer.LocalAddr()),
		born: time.Now(), proto: 2, dbName: "db0", from: from}
	c.logout()
	if g == nil {
		c.clientAddr = c.peer
		c.bindToPort()
	}
	c.mem.share, c.mem.out = s.o.Memory.Share(budget.Redis), uncountedBytes
	if g != nil {
		c.mem.share = s.o.Memory.Share(budget.RedisForwarded)
		c.user, c.dbName, c.proto, c.known, c.admin, c.relayed = g.User, g.DB, g.Proto, true, false, true
		c.link, c.announcesWaits = g.Link, g.Waits
		c.origin, c.clientAddr = s.originOf(peer), g.Addr
	}
	c.mem.claim = c.mem.share.Claim()
	return c
}

// postConn gives a new connection to the loop. It returns false if the loop has ended.
func (s *Server) postConn(c *conn) bool {
	s.total.Add(1)
	full := s.count.Add(1) > int64(s.o.MaxClients)
	if !s.l.post(func() { s.l.add(c, full) }) {
		s.count.Add(-1)
		return false
	}
	return true
}

// add begins to serve a connection.
func (l *loop) add(c *conn, full bool) {
	l.conns[c.key()] = c
	c.limits()
	if l.stop {
		c.close()
		return
	}
	if err := c.watchTransport(); err != nil { // Even a refusal may have to wait for space on a link.
		l.s.log.Warn("client dropped", "err", err)
		c.close()
		return
	}
	if full && !l.dropAnonymous(c) {
		l.s.rejected++
		c.fail("ERR max number of clients reached")
		c.leave()
		return
	}
	if !c.relayed { // another server may reconnect for a client that it serves already
		if err := l.s.o.Memory.Admit(); err != nil {
			l.s.rejected++
			c.fail("OOM " + err.Error())
			c.leave()
			return
		}
	}
	c.more = true
	c.goOn()
}

// dropAnonymous closes the oldest connection that has not logged in, other than keep, and reports
// whether there was one. So clients without a password cannot keep users out.
func (l *loop) dropAnonymous(keep *conn) bool {
	var oldest *conn
	for _, c := range l.conns {
		if c != keep && !c.known && !c.in && !c.away && (oldest == nil || c.id < oldest.id) {
			oldest = c
		}
	}
	if oldest != nil {
		oldest.close() // without a reply, which it need not take
	}
	return oldest != nil
}

func (s *Server) closed(*conn) { s.count.Add(-1) }

// serveTLS passes the plain bytes of a connection to the loop and back.
func (s *Server) serveTLS(tc *tls.Conn, relayed bool) {
	inner, outer, err := s.l.poller.Pair()
	if err != nil {
		tc.Close()
		s.log.Warn("client dropped", "err", err)
		return
	}
	s.wg.Go(func() {
		defer tc.Close()
		defer outer.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := tc.HandshakeContext(ctx)
		in := bufio.NewReaderSize(tc, readSize)
		var g *guest
		if err == nil && relayed {
			stop := context.AfterFunc(ctx, func() { _ = tc.NetConn().Close() })
			g = new(guest)
			*g, err = readGuest(in)
			if err == nil && g.Mux == mux.Version {
				err = acceptLink(in, tc)
			}
			stop()
		}
		cancel()
		if err != nil {
			inner.Close()
			s.log.Debug("no TLS with a client", "peer", address(tc.RemoteAddr()), "err", err)
			return
		}
		if relayed && g.Mux == mux.Version {
			inner.Close()
			outer.Close()
			s.serveLink(tc)
			return
		}
		if err := s.add(inner, tc, g); err != nil {
			return
		}
		// A peer that reads nothing must not hold up Close.
		defer context.AfterFunc(s.running, func() { _ = tc.SetWriteDeadline(time.Now().Add(stopPatience + time.Second)) })()
		var wg sync.WaitGroup
		wg.Go(func() {
			io.Copy(outer, in)
			outer.(interface{ CloseWrite() error }).CloseWrite()
		})
		io.Copy(tc, outer) // ends when the loop closes its side
		tc.Close()
		wg.Wait()
	})
}

func address(a net.Addr) string {
	if a == nil || a.String() == "" || a.String() == "@" {
		return "unix:0"
	}
	return a.String()
}
