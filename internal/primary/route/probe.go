package route

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// ProbeALPN names the protocol in which a server sends back whatever another sends it.
const ProbeALPN = "atoll-probe/1"

// probeKind is the first byte of a probe. The others are 0.
type probeKind byte

const (
	probeBusy  probeKind = 0 // The probe has probeBytes, and asks for full probes in return.
	probeFull  probeKind = 1 // The probe has probeBytes.
	probeShort probeKind = 2 // The probe has one byte, which shows only that the server runs.
)

func (k probeKind) size() int {
	if k == probeShort {
		return 1
	}
	return probeBytes
}

const (
	// probeBytes exceeds a jumbo frame, so a link that drops large packets fails the probe.
	probeBytes   = 16 << 10
	probeTimeout = 1500 * time.Millisecond
	// probeEvery is the pause between probes of one address. It grows to probeEveryPerServer
	// times the number of servers, which bounds a server's probe traffic.
	probeEvery          = 500 * time.Millisecond
	probeEveryPerServer = 50 * time.Millisecond
	// fullProbeEvery is the longest pause between full probes, which an idle cluster reaches.
	fullProbeEvery = time.Minute
	// After probeRedial probes, the next full one takes a new connection. A firewall may refuse only new ones.
	probeRedial = 10
	// probeIdle is how long the answering side waits for the next probe.
	probeIdle = 2 * time.Minute
)

// linkScore judges a link by its recent probes. A failure weighs three successes, so a link that
// loses much of its traffic counts as broken, and stays so until the score is back at 0.
type linkScore struct {
	points  int
	broken  bool
	failing bool // The last probe failed.
}

func (s *linkScore) add(ok bool) {
	const failure, threshold, limit = 3, 6, 8
	s.failing = !ok
	if ok {
		s.points = max(s.points-1, 0)
	} else {
		s.points = min(s.points+failure, limit)
	}
	s.broken = s.points >= threshold || s.broken && s.points > 0
}

// AnswerProbes serves one connection of ProbeALPN until it fails or ctx ends.
func (rt *Router) AnswerProbes(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	payload := make([]byte, probeBytes)
	for conn.SetDeadline(time.Now().Add(probeIdle)) == nil {
		if _, err := io.ReadFull(conn, payload[:1]); err != nil {
			return
		}
		kind := probeKind(payload[0])
		if kind == probeBusy {
			rt.use.noteElsewhere()
		}
		if _, err := io.ReadFull(conn, payload[1:kind.size()]); err != nil {
			return
		}
		if _, err := conn.Write(payload[:kind.size()]); err != nil {
			return
		}
	}
}

// prober probes one address of another server. One goroutine uses it.
type prober struct {
	rt         *Router
	address    string
	conn       net.Conn
	uses       int
	payload    []byte
	passed     time.Time // passed is when a full probe last succeeded, or zero after a failure.
	challenged bool      // The server was challenged since the link last worked.
}

// run probes until ctx ends.
func (p *prober) run(ctx context.Context) {
	defer p.hangUp()
	var started time.Time
	for {
		st := p.rt.cat.State()
		next := time.After(probePause(st))
		target := serverAt(st, p.address)
		if target != nil && !target.Started.Equal(started) { // A restart is no fault of the link.
			started, p.challenged, p.passed = target.Started, false, time.Time{}
			p.hangUp()
			p.rt.links.forget(p.address)
		}
		if target != nil && target.Probes {
			p.step(ctx, target)
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
		}
	}
}

func probePause(st *catalog.State) time.Duration {
	return max(probeEvery, probeEveryPerServer*time.Duration(len(st.Processes)))
}

// step sends the probe that is due, and records its outcome.
func (p *prober) step(ctx context.Context, target *catalog.Process) {
	kind := p.rt.probeWanted()
	alone := false // No other server may be probing in full.
	if kind == probeShort && time.Since(p.passed) >= fullProbeEvery {
		kind, alone = probeFull, !p.passed.IsZero()
	}
	if kind == probeShort && p.address != target.Wire {
		return
	}
	err := p.probe(ctx, target, kind)
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		p.passed = time.Time{}
	case kind != probeShort:
		p.passed = time.Now()
	}
	p.rt.links.note(p.address, err == nil)
	if err != nil && alone {
		// The score starts when the others have woken, because a report far ahead of theirs would blame this server too.
		p.rt.leases.noteUse()
		_ = p.rt.cat.Challenge(ctx, target.ID) // The next failure challenges again.
		return
	}
	p.judge(ctx, target, err)
}

// serverAt returns the newest server that has an address, or nil.
func serverAt(st *catalog.State, address string) *catalog.Process {
	var found catalog.Process
	for _, p := range st.Processes {
		if (p.Wire == address || p.API == address) && !p.Started.Before(found.Started) {
			found = p
		}
	}
	if found.ID.IsZero() {
		return nil
	}
	return &found
}

// probe has a server's data port echo a payload, or connects to its API's port.
func (p *prober) probe(ctx context.Context, target *catalog.Process, kind probeKind) (err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if p.address != target.Wire {
		p.conn, err = p.rt.net.Dial(ctx, p.address)
		p.hangUp()
		return err
	}
	if kind != probeShort && p.uses >= probeRedial {
		p.hangUp()
	}
	if p.conn == nil {
		raw, err := p.rt.net.Dial(ctx, p.address)
		if err != nil {
			return err
		}
		if p.conn, err = p.rt.handshake(ctx, raw, ProbeALPN); err != nil {
			return err
		}
		p.payload = make([]byte, probeBytes)
	}
	conn, payload := p.conn, p.payload[:kind.size()]
	payload[0] = byte(kind)
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	if _, err = conn.Write(payload); err == nil {
		_, err = io.ReadFull(conn, payload)
	}
	p.uses++
	if err != nil {
		p.hangUp()
	}
	return err
}

func (p *prober) hangUp() {
	if p.conn != nil {
		_ = p.conn.Close() // A probe has nothing to lose.
	}
	p.conn, p.uses = nil, 0
}

// judge scores a probe. A failure counts against the link only while both servers prove to the
// catalog that they run; the first one challenges the other server to do so.
func (p *prober) judge(ctx context.Context, target *catalog.Process, err error) {
	rt := p.rt
	if now := rt.cat.State().Processes[target.ID]; err != nil && (!now.Responsive() || !rt.session().Valid()) {
		return
	}
	if err != nil && !p.challenged {
		if err := rt.cat.Challenge(ctx, target.ID); err != nil {
			rt.log.Debug("server not challenged", "server", target.Host, "err", err)
			return
		}
	}
	before, after := rt.links.add(p.address, err == nil)
	p.challenged = err != nil || after.broken
	switch {
	case after.broken && !before.broken:
		rt.log.Warn("link broken", "server", target.Host, "addr", p.address, "err", err)
	case before.broken && !after.broken:
		rt.log.Info("link restored", "server", target.Host, "addr", p.address)
	}
	if after.broken && before.failing && after.failing {
		rt.leases.disconnect(p.address) // Forwarded requests would wait in these connections.
	}
}
