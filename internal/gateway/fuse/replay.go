package fuse

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"os"
	"slices"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// After a crash a mount gives the primary its journal, in order. The file system is then again what
// the kernel believes it to be, or the mount is refused. The kernel gets the answers that it may have
// missed, and sends again all requests that it has none for. These have changed nothing but locks,
// which can be set twice.

const (
	// resentBit marks the number of a request that the kernel has sent again.
	resentBit = 1 << 63
	// noticeResend asks the kernel to resend its unanswered requests.
	noticeResend = 7
	// holdsPerMessage is how many nodes one message of a relay names.
	holdsPerMessage = 2048
)

// replayer takes a journal: a responder, or a connection to one.
type replayer interface {
	// replay repeats a request. If that had no answer it returns one.
	replay(request, answer []byte) ([]byte, error)
	// finish takes the nodes that the kernel holds, and returns those in which it has locks.
	finish(holds map[uint64]uint64) (locked []uint64, err error)
}

// plan returns the entries to replay, and false if replaying them would not reproduce the original state. No request is
// recorded meanwhile.
func (j *journal) plan() (list []*entry, exact bool) {
	// What was answered before a sync began is durable. Repeating it would undo later changes for a moment, and
	// permanently if the replay broke off.
	var namesSynced, allSynced uint64
	synced, changed := map[uint64]uint64{}, map[uint64]uint64{} // These map a node to its last sync and last change.
	for at, e := range j.all() {
		p, answered := e.request(), e.state.Load() == entryAnswered
		switch kind, node := kindOf(opcode(p), p), changedNode(p); {
		case kind == kindChanging && !answered:
			changed[node] = math.MaxUint64
		case kind == kindChanging:
			changed[node] = max(changed[node], e.madeBy(at))
		case kind == kindSyncing && answered && replyError(e.answer[:]) == 0 && node < hallID:
			namesSynced, synced[node] = at, at
			if node == gofuse.FUSE_ROOT_ID {
				allSynced = at
			}
		}
	}
	t := j.state().Ticket
	safeCopies := t != nil && t.SafeCopies
	for at, e := range j.all() {
		p := e.request()
		switch kind, node := kindOf(opcode(p), p), changedNode(p); {
		case kind == kindSyncing:
			continue
		case e.state.Load() == entryAsked:
		case replyError(e.answer[:]) != 0 && kind != kindLocking, node >= hallID,
			kind == kindNaming && e.answeredAt <= namesSynced,
			kind == kindChanging && e.madeBy(at) <= max(allSynced, synced[node]):
			continue
		}
		if opcode(p) == opCopyRange && changed[nodeID(p)] > at && !safeCopies { // The source may be newer than what was copied.
			return nil, false
		}
		list = append(list, e)
	}
	return list, true
}

// madeBy returns the position from which on all requests have seen the answered change at a position. The primary
// starts none before an early change has succeeded, however late its answer arrives.
func (e *entry) madeBy(at uint64) uint64 {
	if isEarly(e.request()) {
		return at + uint64(e.size)
	}
	return e.answeredAt
}

// changes reports whether an entry that is to be replayed changes more than locks.
func (e *entry) changes() bool { return kindOf(opcode(e.request()), e.request()) != kindLocking }

// replayable is like ticket, but also checks that the entries can be replayed. No request is recorded meanwhile.
func (j *journal) replayable() *ticket {
	t := j.ticket()
	if t == nil {
		return nil
	}
	list, exact := j.plan()
	if !exact || slices.ContainsFunc(list, (*entry).changes) && t.Checkpoint.Token == 0 {
		return nil
	}
	return t
}

// replay gives a primary what it may have lost. It can be repeated after an error.
func (j *journal) replay(to replayer, f *fence) (locked []uint64, err error) {
	list, exact := j.plan()
	if !exact || j.ticket() == nil {
		return nil, fmt.Errorf("its journal is incomplete: %w", ErrNotResumable)
	}
	for _, e := range list {
		if e.state.Load() != entryAsked {
			if _, err := to.replay(e.applied(), e.answer[:e.answerLen]); err != nil {
				return nil, err
			}
		}
	}
	for _, early := range []bool{true, false} { // Unanswered requests come last, since they may depend on what other mounts replay.
		for _, e := range list {
			if e.state.Load() != entryAsked || isEarly(e.request()) != early {
				continue
			}
			if err := j.complete(e, to, f); err != nil {
				return nil, err
			}
		}
	}
	return to.finish(j.holds())
}

// complete gets the answer to a request that was running at the crash.
func (j *journal) complete(e *entry, to replayer, f *fence) (err error) {
	p := e.request()
	var answer []byte
	if !isEarly(p) && f.stopsRequest(p) {
		answer = replyTo(requestID(p), unix.EIO, nil)
	} else if answer, err = to.replay(p, nil); err != nil {
		return err
	}
	if isEarly(p) && !fulfills(p, answer) {
		return fmt.Errorf("a change of a new file cannot be completed (%v): %w", replyError(answer), ErrNotResumable)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.answered(openRequest{op: opcode(p), size: uint32(len(p) - writeHeaders), entry: e}, answer)
	return nil
}

// resend ends a recovery, before any request is read.
func (j *journal) resend(d *device) error {
	for _, e := range j.all() {
		if e.state.Load() == entryAnswered {
			shortenTimeouts(opcode(e.request()), e.answer[:e.answerLen], immutableTimeout)
			d.write(e.answer[:e.answerLen], nil) // The kernel refuses an answer that it already has.
		}
	}
	j.mu.Lock()
	clear(j.open)
	j.mu.Unlock()
	if errno := (&notifier{send: func(p []byte) unix.Errno { return d.write(p, nil) }}).notice(noticeResend, nil); errno != gofuse.OK {
		return fmt.Errorf("have the kernel send its requests again: %v: %w", errno, ErrNotResumable)
	}
	return nil
}

// recovery is a responder that takes a journal.
type recovery struct {
	*responder
	client  fs.ClientOptions
	changed map[fs.Change]bool // The kernel's caches must be invalidated for these changes.
	modes   map[uint64]uint32  // These are the modes of replayed inodes as the crash left them.
	entries int
}

// refusal turns the error of a lost session into ErrNotResumable.
func refusal(err error) error {
	if errors.Is(err, fs.ErrNoSession) {
		return fmt.Errorf("%v: %w", err, ErrNotResumable)
	}
	return err
}

func (s *recovery) replay(request, before []byte) (answer []byte, err error) {
	r, p, op := s.raw, slices.Clone(request), opcode(request) // The library modifies p.
	truncated := len(p) < max(int(userRequestSize(op)), requestHeader) || len(before) > 0 && len(before) < replyHeader
	if truncated || s.client.MaxLocks > 0 && hasExtensions(p) {
		return nil, fmt.Errorf("request of %d bytes in a journal: %w", len(p), atoll.ErrInvalid)
	}
	s.entries++
	if s.entries > fs.MaxJournal {
		return nil, fmt.Errorf("journal of more than %d requests: %w", fs.MaxJournal, atoll.ErrInvalid)
	}
	kind := kindOf(op, p)
	if kind == kindLocking {
		return s.run(p), nil
	} else if kind != kindNaming && kind != kindChanging {
		return nil, fmt.Errorf("request %d in a journal: %w", op, atoll.ErrInvalid)
	}
	id, node, answered := requestID(p)&^resentBit, r.node(changedNode(p)), len(before) > 0
	switch {
	case !answered && isEarly(p): // Its program has had an answer, so other mounts wait for it too.
	case !answered:
		if err := r.c.AwaitReplays(); err != nil {
			return nil, err
		}
	case r.c.Intact(), kind == kindChanging && r.c.WritesThrough(node):
		return before, nil
	case op == opCopyRange && r.c.WritesThrough(r.node(nodeID(p))):
		return nil, fmt.Errorf("another client has used the source of a copy: %w", ErrNotResumable)
	}
	result, applied := r.c.Applied(id)
	succeeded := applied || answered
	var ino uint64
	for node := range nodesOf(op, before) {
		ino = node
		s.changed[fs.Change{Ino: node}] = true
	}
	s.changed[fs.Change{Ino: node, Data: op == opWrite && !answered}] = true
	if op == opCopyRange && len(before) >= replyHeader+4 { // The original copy may have stopped early.
		(*gofuse.CopyFileRangeIn)(unsafe.Pointer(&p[0])).Len = uint64(binary.NativeEndian.Uint32(before[replyHeader:]))
	}
	if op == opRename2 && binary.NativeEndian.Uint32(p[requestHeader+8:])&unix.RENAME_WHITEOUT != 0 {
		// The whiteout gets a new inode number.
		name, _, _ := bytes.Cut(p[requestHeader+16:], []byte{0})
		s.changed[fs.Change{Parent: node, Name: string(name[:min(len(name), fs.MaxName)])}] = true
	}
	if _, known := s.modes[node]; !known && kind == kindChanging {
		a, _ := r.c.Attr(node) // An error will recur below.
		s.modes[node] = a.Mode
	}
	if applied && answered && op != opSetAttr {
		return before, nil
	}
	var outcomeUnknown bool
	err = r.c.Replay(ino, func() {
		switch {
		case applied && (op == opWrite || op == opCopyRange):
			answer = s.written(p, uint32(result))
		case op == opWrite && !answered && r.asks:
			answer = s.completeWrite(p, id)
		case applied && op == opSetAttr:
			answer = s.repeatSetAttr(p, node)
		case applied && !returnsNode(op):
			answer = replyTo(requestID(p), unix.Errno(status(s.commit(p))), nil)
		case op == opWrite && !s.pinAppend(p, answered):
			outcomeUnknown = true
		default:
			answer = s.run(p)
		}
	})
	if err != nil {
		return nil, refusal(err)
	}
	if outcomeUnknown {
		return nil, fmt.Errorf("an append may or may not have been made: %w", ErrNotResumable)
	}
	writesData := op == opWrite || op == opCopyRange
	switch errno := replyError(answer); {
	case errno == unix.EIO, errno == unix.ETIMEDOUT, errno == unix.EINTR:
		return nil, fmt.Errorf("replay FUSE request %d: %v: %w", op, errno, atoll.ErrUnavailable)
	case errno == unix.ESTALE && kind == kindChanging && s.deleted(node): // The index has a later deletion of the inode.
	case errno != 0 && succeeded, writesData && answered && !slices.Equal(answer, before):
		return nil, fmt.Errorf("FUSE request %d cannot be repeated (%v): %w", op, errno, ErrNotResumable)
	}
	return answer, nil
}

// repeatSetAttr replays a SETATTR that the index has. Size and times must be set again after the writes
// before it. Mode and owner stay, as later ones may be there, but for set-ID bits that those writes took.
func (s *recovery) repeatSetAttr(p []byte, ino uint64) []byte {
	r, in := s.raw, (*gofuse.SetAttrIn)(unsafe.Pointer(&p[0]))
	in.Valid &^= gofuse.FATTR_MODE | gofuse.FATTR_UID | gofuse.FATTR_GID | gofuse.FATTR_KILL_SUIDGID
	if r.c.Intact() || r.c.WritesThrough(ino) { // No write was replayed, and other clients may have written since.
		in.Valid = 0
	} else if a, err := r.c.Attr(ino); err == nil && a.Mode != s.modes[ino] && s.modes[ino] != 0 {
		in.Valid, in.Mode = in.Valid|gofuse.FATTR_MODE, s.modes[ino]
	}
	return s.run(p)
}

func (s *recovery) deleted(ino uint64) bool {
	_, err := s.raw.c.Attr(ino)
	return err == fs.ErrStale
}

// completeWrite runs a write of a mount without the lease, unless it is an append that the file has.
func (s *recovery) completeWrite(p []byte, id uint64) []byte {
	r, in := s.raw, (*gofuse.WriteIn)(unsafe.Pointer(&p[0]))
	if !r.c.Appended(id) {
		return s.run(p)
	}
	if r.c.Exclude(r.node(in.NodeId)) != nil { // The data may be at another offset.
		return replyTo(requestID(p), unix.EIO, nil)
	}
	return s.written(p, in.Size)
}

// written answers a request that has written n bytes before the crash.
func (s *recovery) written(p []byte, n uint32) []byte {
	if s.commit(p) != nil {
		return replyTo(requestID(p), unix.EIO, nil)
	}
	return replyTo(requestID(p), 0, binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, n), 0))
}

// pinAppend makes an append a write at the offset that the kernel has named. An answered one was made
// there, or it is not replayed (see raw.append). It reports false if that is not known.
func (s *recovery) pinAppend(p []byte, answered bool) bool {
	in := (*gofuse.WriteIn)(unsafe.Pointer(&p[0]))
	if !appends(in) {
		return true
	}
	in.Flags &^= unix.O_APPEND
	a, err := s.raw.c.Attr(in.NodeId)
	return answered || !s.raw.c.Diverged() || err != nil || a.Size == int64(in.Offset)
}

func (s *recovery) finish(holds map[uint64]uint64) ([]uint64, error) {
	r := s.raw
	if r.past != nil {
		r.past.restoreLost(holds)
	}
	maps.DeleteFunc(holds, func(node, _ uint64) bool { return node >= hallID })
	if err := r.c.Recovered(r.ctx(), holds, s.client, r.recall); err != nil {
		return nil, refusal(err)
	}
	if r.asks { // The kernel may have missed invalidations.
		for node := range holds {
			s.changed[fs.Change{Ino: node, Data: true}] = true
		}
	}
	r.notices.backlog = slices.Collect(maps.Keys(s.changed))
	r.server.muted.Store(false)
	s.responder.recovery = nil
	return r.c.Locked(), nil
}

// remoteRecovery is the replayer at the other end of a relay's connection.
type remoteRecovery struct{ conn net.Conn }

// send writes a message. If the server has hung up on an earlier one, it returns the server's reason.
func (c remoteRecovery) send(p []byte) error {
	err := send(c.conn, p)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return unreachable(err)
	}
	last, reason := awaitControl(c.conn, kindResumed)
	if last.Kind == kindRefused {
		return reason
	}
	return unreachable(err)
}

func (c remoteRecovery) replay(request, answer []byte) ([]byte, error) {
	p := make([]byte, requestHeader, requestHeader+len(answer)+len(request))
	binary.NativeEndian.PutUint32(p, uint32(cap(p)))
	binary.NativeEndian.PutUint32(p[4:], opReplay)
	binary.NativeEndian.PutUint64(p[8:], controlID)
	binary.NativeEndian.PutUint64(p[16:], uint64(len(answer)))
	if err := c.send(append(append(p, answer...), request...)); err != nil || len(answer) > 0 {
		return nil, err
	}
	m, err := awaitControl(c.conn, kindReplayed)
	if err == nil && len(m.Answer) < replyHeader {
		err = fmt.Errorf("answer of %d bytes: %w", len(m.Answer), atoll.ErrInvalid)
	}
	return m.Answer, err
}

func (c remoteRecovery) finish(holds map[uint64]uint64) ([]uint64, error) {
	for nodes := range slices.Chunk(slices.Collect(maps.Keys(holds)), holdsPerMessage) {
		m := controlMessage{Kind: kindHolds, Holds: map[uint64]uint64{}}
		for _, node := range nodes {
			m.Holds[node] = holds[node]
		}
		if err := c.send(m.request()); err != nil {
			return nil, err
		}
	}
	if err := c.send(controlMessage{Kind: kindReplayed}.request()); err != nil {
		return nil, err
	}
	m, err := awaitControl(c.conn, kindResumed)
	return m.Locked, err
}

// recover takes a message of a remoteRecovery.
func (c *remote) recover(p []byte) (err error) {
	defer func() { c.refuse(err) }()
	s := c.responder.recovery
	if opcode(p) == opReplay && len(p) >= 2*requestHeader && nodeID(p) <= uint64(len(p)-2*requestHeader) {
		before := p[requestHeader:][:nodeID(p)]
		request := p[requestHeader+len(before):]
		if c.guard != nil && c.guard.readOnly && !onlyReads(request) {
			return fmt.Errorf("its journal has changes, and its user may only read: %w", ErrNotResumable)
		}
		answer, err := s.replay(request, before)
		if err != nil || len(before) > 0 {
			return err
		}
		return c.send(controlMessage{Kind: kindReplayed, Answer: answer}.reply(), nil)
	}
	m, err := parseControl(p, requestHeader)
	switch {
	case err != nil:
		return err
	case m.Kind == kindHolds:
		maps.Copy(c.holds, m.Holds)
		if len(c.holds) > maxHolds || c.guard != nil && len(c.holds) > maxUserHolds {
			return fmt.Errorf("its kernel has cached too many files: %w", ErrNotResumable)
		}
		return nil
	case m.Kind != kindReplayed:
		return fmt.Errorf("control message %q of a mount during its recovery: %w", m.Kind, atoll.ErrInvalid)
	}
	c.beginning.Lock()
	defer c.beginning.Unlock()
	locked, err := s.finish(c.holds)
	c.holds = nil
	if err != nil {
		return err
	}
	if err := c.send(controlMessage{Kind: kindResumed, Locked: locked}.reply(), nil); err != nil {
		return err
	}
	c.responder.start()
	c.markReady()
	return nil
}
