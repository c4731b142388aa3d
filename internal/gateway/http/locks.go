package http

import (
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// user returns the user who owns the request's locks. Administrators are one user, because other servers forward their
// requests as root's.
func (q *request) user() string {
	if q.admin() {
		return "root"
	}
	return api.CallerOf(q.ctx).Name
}

// currentLocks returns the locks of the request's file system. A version has none.
func (q *request) currentLocks() lockSet {
	if isVersion(q.name) {
		return nil
	}
	return q.locks.current(q.id)
}

func (q *request) ifHeader() ([]conditionList, error) {
	return parseIf(strings.Join(q.r.Header.Values("If"), " "))
}

// holds reports whether the request shows a lock's token, and comes from the lock's user. A lock
// whose token is shown is bound to the request's connection.
func (q *request) holds(l *lock, lists []conditionList) bool {
	if l.user != q.user() {
		return false
	}
	if q.r.Method == "PROPPATCH" && strings.HasPrefix(q.r.UserAgent(), "Microsoft") { // Office leaves the token out.
		return true
	}
	shown := slices.ContainsFunc(lists, func(list conditionList) bool {
		return slices.ContainsFunc(list.conditions, func(c condition) bool { return c.token == l.token })
	})
	if shown {
		q.bind(l)
	}
	return shown
}

// guarded is the locks on one path that a request changes.
type guarded []*lock

// guardsOf returns the locks on all that changes when a path does. A path that is created or
// removed changes its directory, too.
func (q *request) guardsOf(locks lockSet, path string, removed bool) (all []guarded, err error) {
	all = append(all, locks.covering(path))
	if removed {
		for _, l := range locks.inside(path) {
			all = append(all, locks.covering(l.path))
		}
	}
	dir, _ := parent(path)
	if onDir := locks.covering(dir); len(onDir) > 0 && path != "" {
		exists := false
		if !removed {
			p, err := q.find(path, false)
			exists = p.got
			if err != nil && !errors.Is(err, atoll.ErrNotExist) {
				return nil, err
			}
		}
		if !exists {
			all = append(all, onDir)
		}
	}
	return all, nil
}

// checkLocks refuses a change if its header If is false, or if it lacks the token of a lock on
// what it changes. target is the request in the file system that changes, with that one's id.
func (q *request) checkLocks(id atoll.MediumID, target *request) error {
	lists, err := q.ifHeader()
	locks := q.locks.current(id)
	if err != nil || len(lists) == 0 && len(locks) == 0 {
		return err
	}
	var guards, more []guarded
	switch {
	case q.r.Method == "MOVE" && !q.crosses():
		if guards, err = target.guardsOf(locks, q.path, true); err == nil && q.to.err == nil {
			more, err = target.guardsOf(locks, q.to.path, true)
		}
	case q.r.Method == "COPY", q.r.Method == "MOVE":
		guards, err = target.guardsOf(locks, q.to.path, true)
	default:
		guards, err = target.guardsOf(locks, q.path, q.r.Method == nethttp.MethodDelete)
	}
	if err != nil {
		return err
	}
	guards = append(guards, more...)
	if err := q.checkIf(lists, target, locks, guards); err != nil {
		return err
	}
	if q.r.Method == "LOCK" { // The lock table decides whether the new lock may share the path.
		guards = guards[1:]
	}
	for _, g := range guards { // The token of one of several shared locks suffices.
		if len(g) > 0 && !slices.ContainsFunc(g, func(l *lock) bool { return q.holds(l, lists) }) {
			return errLocked(g[0])
		}
	}
	return nil
}

// checkIf evaluates the header If. A list that names no resource may have the token of any lock
// on what the request changes.
func (q *request) checkIf(lists []conditionList, target *request, locks lockSet, guards []guarded) error {
	source, changed := address{name: q.name}, address{name: target.name}
	onChanges := map[string]bool{}
	for _, l := range slices.Concat(guards...) {
		onChanges[l.token] = true
	}
	for _, list := range lists {
		in, path, known := q, q.path, true
		var relevant []*lock
		if list.resource != "" {
			path, known = source.pathOf(list.resource)
			if !known {
				in = target
				path, known = changed.pathOf(list.resource)
			}
		}
		tag := ""
		if known {
			tag = in.etagAt(path)
			if in.f == target.f {
				relevant = locks.covering(path)
			}
		}
		if !slices.ContainsFunc(list.conditions, func(c condition) bool {
			isTag := c.etag != "" && c.etag == tag
			guardsChange := list.resource == "" && onChanges[c.token]
			guardsSource := in == q && slices.Contains(q.moving.tokens, c.token)
			has := isTag || guardsChange || guardsSource ||
				slices.ContainsFunc(relevant, func(l *lock) bool { return l.token == c.token })
			return has == c.not
		}) {
			return nil
		}
	}
	if len(lists) == 0 {
		return nil
	}
	return fmt.Errorf("the header If does not hold; a lock may have expired: %w", atoll.ErrConflict)
}

// releaseLocks takes the result of removing or renaming the request's path, ends the locks on it if that has worked,
// and returns the result. Call it while the path is still held for the change, so that it cannot end a newer lock.
func (q *request) releaseLocks(err error) error {
	if err == nil {
		q.locks.remove(func(l *lock) bool { return l.medium == q.id && (l.path == q.path || below(l.path, q.path)) })
	}
	return err
}

// lockTime returns the first time that the header Timeout asks for, within the limit.
func lockTime(header string) time.Duration {
	first, _, _ := strings.Cut(header, ",")
	seconds, err := strconv.ParseUint(strings.TrimPrefix(strings.TrimSpace(first), "Second-"), 10, 32)
	if err != nil {
		return maxLockTime
	}
	return min(max(time.Duration(seconds), 1)*time.Second, maxLockTime)
}

// lock answers LOCK. Where there is nothing yet, it makes an empty file.
func (q *request) lock() error {
	_, info, err := q.readXML("lockinfo")
	if err != nil {
		return err
	}
	if info == nil {
		return q.refreshLock()
	}
	l, err := q.wantedLock(info)
	if err != nil {
		return err
	}
	p, err := q.davTarget(q.path)
	if err != nil {
		return err
	}
	q.bind(l)
	end := func() { q.locks.remove(func(other *lock) bool { return other.hold == l.hold }) }
	if l.hold.release, err = q.b.KeepOpen(q.ctx, q.id, end); err != nil {
		return err
	}
	err = q.change(&p, func() error {
		if err := q.locks.add(l); err != nil || p.got {
			return err
		}
		m, err := q.make(p.dir, syscall.S_IFREG|0o644, attrs{})
		if err == nil {
			_, err = q.c.Make(p.dir, p.name, m)
		}
		p.got = err == fs.ErrExist
		if p.got { // A mount has just created the file.
			return nil
		}
		return err
	})
	if err == nil && !p.got {
		err = q.c.Fsync(q.ctx, p.dir)
	}
	if err != nil {
		end()
		l.hold.release() // A lock that was not granted has a hold too.
		return q.about(q.path, err)
	}
	q.w.Header().Set("Lock-Token", "<"+l.token+">")
	if p.got {
		return q.answerLock(nethttp.StatusOK, l)
	}
	return q.answerLock(nethttp.StatusCreated, l)
}

func (q *request) wantedLock(info *element) (*lock, error) {
	depth, scope := strings.ToLower(q.r.Header.Get("Depth")), info.child("lockscope")
	var comment strings.Builder
	if owner := info.child("owner"); owner != nil {
		owner.writeContent(&comment)
	}
	l := &lock{
		medium: q.id, path: q.path, deep: depth != "0", shared: scope.child("shared") != nil,
		hold: new(hold), user: q.user(), comment: comment.String(), expires: time.Now().Add(lockTime(q.r.Header.Get("Timeout"))),
	}
	switch {
	case depth != "" && depth != "0" && depth != "infinity":
		return nil, invalid("Depth (want 0 or infinity)", depth)
	case info.child("locktype").child("write") == nil || l.shared == (scope.child("exclusive") != nil):
		return nil, fmt.Errorf("want a write lock that is either exclusive or shared: %w", atoll.ErrInvalid)
	case len(l.path) > maxLockPath || len(l.comment) > maxLockComment:
		return nil, fmt.Errorf("a lock's path may have %d bytes, and its owner %d: %w", maxLockPath, maxLockComment, atoll.ErrTooLarge)
	}
	return l, nil
}

func (q *request) refreshLock() error {
	lists, err := q.ifHeader()
	if err != nil {
		return err
	}
	if len(lists) == 0 {
		return fmt.Errorf("LOCK needs a body, or the header If with the token to refresh: %w", atoll.ErrInvalid)
	}
	for _, l := range q.currentLocks().covering(q.path) {
		if !q.holds(l, lists) {
			continue
		}
		l = q.locks.extend(l.token, time.Now().Add(lockTime(q.r.Header.Get("Timeout"))))
		if l != nil {
			return q.answerLock(nethttp.StatusOK, l)
		}
	}
	return q.about(q.path, fmt.Errorf("you have no lock with that token; it may have expired: %w", atoll.ErrConflict))
}

func (q *request) answerLock(code int, l *lock) error {
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(code)
	_, err := io.WriteString(q.w, xmlHeader+`<D:prop xmlns:D="DAV:"><D:lockdiscovery>`+q.activeLocks([]*lock{l})+"</D:lockdiscovery></D:prop>")
	return begun(err)
}

// activeLocks returns the value of the property lockdiscovery.
func (q *request) activeLocks(locks []*lock) string {
	var b strings.Builder
	for _, l := range locks {
		scope, depth := "exclusive", "0"
		if l.shared {
			scope = "shared"
		}
		if l.deep {
			depth = "infinity"
		}
		root := files.Address(q.name, l.path)
		if !strings.HasPrefix(q.r.URL.Path, files.Prefix+q.name+":") {
			root = strings.Replace(root, ":/", "/", 1)
		}
		fmt.Fprintf(&b, "<D:activelock><D:locktype><D:write/></D:locktype><D:lockscope><D:%s/></D:lockscope><D:depth>%s</D:depth>"+
			"<D:owner>%s</D:owner><D:timeout>Second-%d</D:timeout><D:locktoken><D:href>%s</D:href></D:locktoken>"+
			"<D:lockroot><D:href>%s</D:href></D:lockroot></D:activelock>",
			scope, depth, l.comment, max((time.Until(l.expires)+time.Second-1)/time.Second, 1), l.token, escapeXML(root))
	}
	return b.String()
}

// unlock answers UNLOCK. Administrators may end anyone's lock.
func (q *request) unlock() error {
	token := strings.Trim(q.r.Header.Get("Lock-Token"), "<> ") // Windows may leave out the brackets.
	if token == "" {
		return invalid("Lock-Token", token)
	}
	for _, l := range q.currentLocks().covering(q.path) {
		switch {
		case l.token != token:
		case l.user != q.user() && !q.admin():
			return q.about(q.path, fmt.Errorf("the lock is that of %s: %w", l.user, atoll.ErrDenied))
		default:
			q.locks.remove(func(other *lock) bool { return other.token == token })
			q.w.WriteHeader(nethttp.StatusNoContent)
			return nil
		}
	}
	return statusError{nethttp.StatusConflict, q.about(q.path, fmt.Errorf("has no lock with that token: %w", atoll.ErrNotExist))}
}
