package http

import (
	"context"
	"errors"
	"fmt"
	nethttp "net/http"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// This file has the methods that mean something else in WebDAV (RFC 4918) than in the HTTP API.

const allowedMethods = "GET, HEAD, PUT, PATCH, DELETE, MKCOL, MOVE, COPY, OPTIONS, PROPFIND, PROPPATCH, LOCK, UNLOCK"

// statusError is an error for which WebDAV prescribes another status than that of its kind.
type statusError struct {
	code int
	error
}

// Unwrap returns the error with its kind.
func (e statusError) Unwrap() error { return e.error }

// options answers OPTIONS. Versions offer no locks, which makes macOS mount them read-only.
func options(w nethttp.ResponseWriter, name string) {
	h := w.Header()
	h.Set("Allow", allowedMethods)
	h["DAV"] = []string{"1, 2"}
	if isVersion(name) {
		h["DAV"] = []string{"1"}
	}
	h["MS-Author-Via"] = []string{"DAV"} // Without this, Microsoft's clients try FrontPage's protocol.
}

func isVersion(name string) bool {
	_, version, _ := strings.Cut(name, "@")
	return version != "" && version != "cur"
}

// davMethod returns the WebDAV handler of the request's method, or nil if the HTTP API's handler applies.
func (q *request) davMethod() (do func() error, write bool) {
	switch method := q.r.Method; {
	case method == "PROPFIND":
		return q.propfind, false
	case method == "PROPPATCH":
		return q.proppatch, true
	case method == "LOCK":
		return q.lock, true
	case method == "UNLOCK":
		return q.unlock, true
	case !q.dav:
	case method == nethttp.MethodPut:
		return q.davPut, true
	case method == "MKCOL":
		return q.davMakeDir, true
	case method == "MOVE":
		return q.davMove, true
	case method == "COPY":
		return q.davCopy, false
	}
	return nil, false
}

// davRefusal rejects a request with invalid headers before a file system is opened.
func (q *request) davRefusal() error {
	depth, method := strings.ToLower(q.r.Header.Get("Depth")), q.r.Method
	overwrite := strings.ToUpper(q.r.Header.Get("Overwrite"))
	validOverwrite := overwrite == "" || overwrite == "T" || overwrite == "F"
	switch {
	case method == nethttp.MethodPut && q.r.Header.Get("Content-Range")+q.r.Header.Get("Range") != "":
		return fmt.Errorf("PUT replaces the whole file and takes no range; PATCH with Content-Range writes a part: %w", atoll.ErrInvalid)
	case !q.dav:
	case method == "COPY" && depth != "" && depth != "infinity" && depth != "0":
		return invalid("Depth (want 0 or infinity)", depth)
	case (method == "COPY" || method == "MOVE") && !validOverwrite:
		return invalid("Overwrite (want T or F)", overwrite)
	case method == "MOVE" && q.to.err == nil && q.to.name != q.name && !q.crosses():
		return statusError{nethttp.StatusBadGateway, fmt.Errorf("move from %s to %s: want one file system; copy, then remove: %w", q.name, q.to.name, atoll.ErrInvalid)}
	case method == "MKCOL" && q.r.ContentLength != 0:
		return statusError{nethttp.StatusUnsupportedMediaType, fmt.Errorf("MKCOL takes no body: %w", atoll.ErrInvalid)}
	}
	return nil
}

// davStatus gives an error of a request the status that WebDAV's clients expect.
func (q *request) davStatus(err error) error {
	if q.dav && errors.Is(err, fs.ErrNotDir) && !errors.As(err, new(statusError)) {
		return statusError{nethttp.StatusNotFound, err}
	}
	return err
}

// davTarget is like target, but a missing directory is a conflict.
func (q *request) davTarget(path string) (place, error) {
	if path == "" {
		return q.there(path, false)
	}
	p, err := q.target(path)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, fs.ErrNotDir) {
		err = statusError{nethttp.StatusConflict, err}
	}
	return p, err
}

// notAllowed is the error of a method that does not apply to what is at the request's path.
func (q *request) notAllowed(why error) error {
	q.w.Header().Set("Allow", strings.Replace(allowedMethods, q.r.Method+", ", "", 1))
	return statusError{nethttp.StatusMethodNotAllowed, q.about(q.path, why)}
}

func (q *request) davPut() error {
	p, err := q.davTarget(q.path)
	if err != nil {
		return err
	}
	if p.got && p.attr.IsDir() {
		return q.notAllowed(fs.ErrIsDir)
	}
	if text := q.r.Header.Get("X-OC-Mtime"); text != "" { // This is ownCloud's header, which rclone can send.
		whole, fraction, _ := strings.Cut(text, ".")
		seconds, err := strconv.ParseInt(whole, 10, 64)
		part, partErr := time.ParseDuration(strings.TrimRight(whole, "0123456789") + "0." + fraction + "s") // It has the sign of the whole.
		if err != nil || partErr != nil || strings.Trim(fraction, "0123456789") != "" {
			return invalid("X-OC-Mtime", text)
		}
		q.r.Header.Set(files.HeaderTime, time.Unix(seconds, int64(part)).UTC().Format(time.RFC3339Nano))
		q.w.Header().Set("X-OC-Mtime", "accepted")
	}
	return q.put()
}

// announcedLength returns the length that macOS announces for a chunked body, or -1.
func (q *request) announcedLength() int64 {
	n, err := strconv.ParseInt(q.r.Header.Get("X-Expected-Entity-Length"), 10, 64)
	if err != nil || !q.dav {
		return -1
	}
	return n
}

func (q *request) davMakeDir() error {
	p, err := q.davTarget(q.path)
	if err == nil && p.got {
		err = fs.ErrExist
	} else if err == nil {
		err = q.makeDir()
	}
	if errors.Is(err, fs.ErrExist) {
		return q.notAllowed(fs.ErrExist)
	}
	return err
}

// wholeTree refuses the DELETE or MOVE of a directory with a Depth that excludes its contents.
func (q *request) wholeTree(p place) error {
	if depth := q.r.Header.Get("Depth"); q.dav && p.attr.IsDir() && depth != "" && !strings.EqualFold(depth, "infinity") {
		return invalid("Depth (want infinity for a directory)", depth)
	}
	return nil
}

// checkReplace refuses to replace what is at to with what is at from if the request forbids
// that, or if one of them contains the other. Both are in q's file system if same is set.
func (q *request) checkReplace(from, to place, same bool) error {
	sameEntry := same && from.dir == to.dir && from.name == to.name
	overlap := to.name == "" || sameEntry
	for _, pair := range [][2]place{{from, to}, {to, from}} {
		if outer, inner := pair[0], pair[1]; same && !overlap && outer.got && outer.attr.IsDir() {
			err := q.outside(outer.attr.Ino, inner.dir)
			overlap = errors.Is(err, atoll.ErrInvalid)
			if err != nil && !overlap {
				return err
			}
		}
	}
	involvesDir := from.attr.IsDir() || to.attr.IsDir()
	switch {
	case overlap:
		return statusError{nethttp.StatusForbidden, fmt.Errorf("the destination is a root, or is, contains or lies in the source: %w", atoll.ErrInvalid)}
	case to.got && !q.dav && involvesDir: // Only WebDAV replaces whole trees.
		return fs.ErrExist
	case to.got && strings.EqualFold(q.r.Header.Get("Overwrite"), "F"):
		return statusError{nethttp.StatusPreconditionFailed, fs.ErrExist}
	}
	return nil
}

// replace renames from to to. The caller has locked both names. A file replaces a file atomically; if either is a
// directory, the destination is set aside, and removed once the rename has worked.
func (q *request) replace(from, to place) error {
	switch {
	case !to.got:
		return q.c.Rename(from.dir, from.name, to.dir, to.name, fs.RenameNoReplace)
	case from.attr.Ino == to.attr.Ino: // These are hard links to one file, and a rename would leave both.
		return q.c.Unlink(from.dir, from.name)
	case from.attr.IsDir() || to.attr.IsDir():
		old := place{dir: to.dir, name: hidden()}
		if err := q.c.Rename(to.dir, to.name, old.dir, old.name, fs.RenameNoReplace); err != nil {
			return err
		}
		if err := q.c.Rename(from.dir, from.name, to.dir, to.name, fs.RenameNoReplace); err != nil {
			return errors.Join(err, q.c.Rename(old.dir, old.name, to.dir, to.name, fs.RenameNoReplace))
		}
		if err := q.discard(old); err != nil {
			return fmt.Errorf("was replaced, but what is left of the old one stays beside it as %s: %w", old.name, err)
		}
		return nil
	}
	return q.c.Rename(from.dir, from.name, to.dir, to.name, 0)
}

// linkedFile returns the place of the file that the request's path leads to, if p is a symbolic
// link to one, and else p. WebDAV lists such a link as that file.
func (q *request) linkedFile(p place) place {
	if q.dav && p.got && typeOf(p.attr.Mode) == files.TypeSymlink {
		if target, err := q.find(q.path, true); err == nil && target.got && typeOf(target.attr.Mode) == files.TypeFile {
			return target
		}
	}
	return p
}

// refresh repeats the lookup of p, which must not be the root.
func (q *request) refresh(p *place) (err error) {
	p.attr, err = q.c.Lookup(p.dir, p.name)
	p.got = err == nil
	if err == fs.ErrNotExist {
		return nil
	}
	return err
}

// placed answers a request that has made or replaced what is at p, once that is durable.
func (q *request) placed(p place, err error) error {
	if err == nil {
		err = q.c.Fsync(q.ctx, p.dir)
	}
	switch {
	case err != nil:
		return q.about(q.to.path, err)
	case p.got:
		q.w.WriteHeader(nethttp.StatusNoContent)
	default:
		q.w.WriteHeader(nethttp.StatusCreated)
	}
	return nil
}

func (q *request) davMove() error {
	if q.to.err != nil {
		return q.to.err
	}
	from, err := q.there(q.path, false)
	if err == nil {
		err = q.wholeTree(from)
	}
	if err != nil {
		return err
	}
	to, err := q.davTarget(q.to.path)
	if err != nil {
		return err
	}
	err = q.change(&from, func() error {
		if !from.got {
			return fs.ErrNotExist
		}
		if to.name != "" {
			if err := q.refresh(&to); err != nil {
				return err
			}
		}
		if err := q.checkReplace(q.linkedFile(from), to, true); err != nil {
			return err
		}
		if from.dir == to.dir && from.name == to.name { // A link is being moved onto itself.
			return statusError{nethttp.StatusForbidden, fs.ErrInvalid}
		}
		if err := q.c.Barrier(q.ctx, from.attr.Ino); err != nil {
			return err
		}
		return q.releaseLocks(q.replace(from, to))
	}, to)
	return q.placed(to, err)
}

func (q *request) davCopy() error {
	if q.to.err != nil {
		return q.to.err
	}
	from, err := q.findSource(true)
	if err != nil {
		return err
	}
	return q.copyReplacing(from)
}

// copyReplacing makes the copy under a hidden name, so that a copy that fails replaces nothing.
func (q *request) copyReplacing(from place) error {
	handle, err := q.b.VisitFiles(q.ctx, q.to.name, true)
	if err != nil {
		return err
	}
	defer handle.Leave()
	there := *q
	there.name, there.path, there.f = q.to.name, q.to.path, handle.FS
	there.c = handle.FS.Attach(fs.ClientOptions{Hold: true})
	defer there.c.Close()
	same := handle.FS == q.f
	to, err := there.davTarget(there.path)
	if err != nil {
		return err
	}
	check := func() error {
		if err := q.checkLocks(handle.ID, &there); err != nil {
			return err
		}
		return there.checkReplace(from, to, same)
	}
	if err := check(); err != nil {
		return there.about(there.path, err)
	}
	t := transfer{from: q, to: &there, within: same, shallow: q.dav && q.r.Header.Get("Depth") == "0", source: q.source(), made: map[uint64]uint64{}}
	t.labels, t.exact = handle.Bucket, q.r.Method == "MOVE"
	draft := place{dir: to.dir, name: hidden()}
	if err = t.one(&from.attr, draft); err == nil {
		err = there.alone(func() error {
			if err := errors.Join(there.refresh(&to), there.refresh(&draft)); err != nil {
				return err
			}
			if err := check(); err != nil {
				return err
			}
			return there.replace(draft, to)
		}, to)
	}
	if err != nil {
		err = errors.Join(err, there.discard(draft))
	}
	return there.placed(to, err)
}

// discard removes what has a hidden name, also when the client has gone.
func (q *request) discard(p place) error {
	cleanup := *q
	cleanup.ctx = context.WithoutCancel(q.ctx)
	if err := cleanup.refresh(&p); err != nil || !p.got {
		return err
	}
	if p.attr.IsDir() {
		if err := cleanup.clear(p.attr.Ino); err != nil {
			return err
		}
	}
	return cleanup.unlink(p.dir, p.name, &p.attr)
}

// aboveFileSystems answers a request of WebDAV for /fs/ or a directory of names below it.
// missing is the error for an address that is neither.
func (g *Gateway) aboveFileSystems(w nethttp.ResponseWriter, r *nethttp.Request, missing error) error {
	if r.Method == nethttp.MethodPut || r.Method == "MKCOL" || r.Method == "PROPFIND" {
		list, err := g.b.FileSystems(r.Context())
		if err != nil {
			return err
		}
		dir := files.Clean(strings.TrimPrefix(r.URL.Path+"/", files.Prefix))
		if r.URL.Path == "/" {
			dir, list = "", []Medium{{Name: strings.Trim(files.Prefix, "/"), Created: time.Unix(0, 0)}}
		}
		tree, found := namesTree(dir, list)
		switch {
		case found && r.Method == "PROPFIND":
			return (&request{Gateway: g, w: w, r: r, ctx: r.Context()}).propfindNames(tree)
		case found:
			w.Header().Set("Allow", "OPTIONS, PROPFIND")
			return statusError{nethttp.StatusMethodNotAllowed, fmt.Errorf("%q is a directory of file systems: %w", r.URL.Path, atoll.ErrExist)}
		case r.Method != "PROPFIND" && !strings.Contains(r.URL.Path, ":"):
			return api.WithHint(fmt.Errorf("%q is in no file system: %w", r.URL.Path, atoll.ErrDenied), `create one with "atoll fs create"`)
		}
	}
	if !strings.Contains(r.URL.Path, ":") { // Without a colon, it is unknown where the file system's name ends.
		return api.WithHint(fmt.Errorf("file system of %q: %w", r.URL.Path, atoll.ErrNotExist), `"atoll fs ls" lists those that exist`)
	}
	return missing
}
