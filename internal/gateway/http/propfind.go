package http

import (
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// maxMembers is how many entries a directory may have for a PROPFIND, which keeps their names.
	maxMembers = 1_000_000
	// memberBytes is the memory that a PROPFIND keeps for each entry besides its name.
	memberBytes = 64
)

const supportedLocks = "<D:lockentry><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype></D:lockentry>" +
	"<D:lockentry><D:lockscope><D:shared/></D:lockscope><D:locktype><D:write/></D:locktype></D:lockentry>"

// propfindDepth returns "0" or "1". For a whole tree it answers with a refusal and returns "".
func (q *request) propfindDepth(dir bool) (string, error) {
	switch depth := strings.ToLower(q.r.Header.Get("Depth")); {
	case depth != "0" && depth != "1" && depth != "" && depth != "infinity":
		return "", invalid("Depth (want 0 or 1)", depth)
	case !dir:
		return "0", nil
	case depth == "0" || depth == "1":
		return depth, nil
	}
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(nethttp.StatusForbidden)
	_, err := io.WriteString(q.w, xmlHeader+`<D:error xmlns:D="DAV:"><D:propfind-finite-depth/></D:error>`)
	return "", begun(err)
}

// propfind answers PROPFIND in a file system.
func (q *request) propfind() error {
	body, root, err := q.readXML("propfind")
	if err != nil {
		return err
	}
	p, err := q.there(q.path, true)
	if err != nil {
		return err
	}
	depth, err := q.propfindDepth(p.attr.IsDir())
	if depth == "" {
		return err
	}
	asked, locks := root.child("prop"), q.currentLocks()
	self, err := q.describe(q.path, &p.attr, asked, locks)
	if err == nil && depth == "1" {
		self.members, err = q.memberNames(p.attr.Ino)
	}
	if err != nil {
		return q.about(q.path, err)
	}
	member := func(name string) (*resource, error) {
		at := path.Join(q.path, name)
		a, listed, err := q.listedMember(p.attr.Ino, name, at)
		if !listed {
			return nil, q.about(at, err)
		}
		defer q.c.Forget(a.Ino, 1)
		r, err := q.describe(at, &a, asked, locks)
		return r, q.about(at, err)
	}
	return q.serveTree(&davTree{self: self, member: member}, depth, body)
}

func (q *request) memberNames(dir uint64) (names []os.FileInfo, err error) {
	used := int64(0)
	for cookie, more := uint64(0), true; more; {
		more = false
		limit := len(names) + batch
		err := q.c.ReadDir(dir, cookie, func(e *fs.Entry) bool {
			cookie = e.Cookie
			if e.Name != "." && e.Name != ".." && !isShareState(dir, e.Name) {
				names, used = append(names, memberName{name: e.Name}), used+memberBytes+int64(len(e.Name))
			}
			more = len(names) == limit
			return !more
		})
		if err = errors.Join(err, q.ctx.Err()); err != nil {
			return nil, err
		}
		if len(names) > maxMembers {
			return nil, fmt.Errorf("has more than %d entries; GET ?list has no limit: %w", maxMembers, atoll.ErrTooLarge)
		}
		if used > uncountedBytes {
			if err := q.claim.Wait(q.ctx, used); err != nil {
				return nil, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
			}
		}
	}
	return names, nil
}

// listedMember returns a directory, a file, or the file that a symbolic link leads to, and
// holds it. Links to directories are not listed: clients would follow them in circles, and
// delete what is behind them.
func (q *request) listedMember(dir uint64, name, at string) (a fs.Attr, listed bool, err error) {
	if a, err = q.c.Lookup(dir, name); errors.Is(err, atoll.ErrNotExist) { // The entry was removed meanwhile.
		return a, false, nil
	} else if err != nil {
		return a, false, err
	}
	kind := typeOf(a.Mode)
	if kind == files.TypeFile || kind == files.TypeDir {
		return a, true, nil
	}
	q.c.Forget(a.Ino, 1)
	p, err := q.find(at, true)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) || errors.Is(err, fs.ErrNameTooLong) {
		return a, false, nil
	}
	return p.attr, err == nil && p.got && typeOf(p.attr.Mode) == files.TypeFile, err
}

// describe returns the resource at a path. asked names the wanted properties; nil is all.
func (q *request) describe(at string, a *fs.Attr, asked *element, locks lockSet) (r *resource, err error) {
	r = &resource{name: path.Base("/" + at), dir: a.IsDir(), size: a.Size, modified: time.Unix(0, a.Mtime), etag: etag(a)}
	if r.properties, err = q.storedProperties(a.Ino); err != nil {
		return nil, err
	}
	r.set("creationdate", time.Unix(0, a.Btime).UTC().Format(time.RFC3339))
	r.set("lockdiscovery", q.activeLocks(locks.covering(at)))
	if asked.child("supportedlock") != nil { // When all properties are requested, package webdav adds its own.
		r.set("supportedlock", supportedLocks)
		if isVersion(q.name) {
			r.set("supportedlock", "")
		}
	}
	if r.dir && (asked.child("quota-available-bytes") != nil || asked.child("quota-used-bytes") != nil) { // See RFC 4331.
		space, err := q.c.StatFS(a.Ino)
		if err != nil {
			return nil, err
		}
		r.set("quota-available-bytes", strconv.FormatInt(space.Free, 10))
		r.set("quota-used-bytes", strconv.FormatInt(space.Total-space.Free, 10))
	}
	return r, nil
}

// namesTree returns a directory of the tree of names, if it leads to one of the file systems.
// The top is always there.
func namesTree(dir string, list []Medium) (tree *davTree, found bool) {
	self, members := &resource{dir: true, modified: time.Unix(0, 0)}, map[string]*resource{}
	for _, m := range list {
		rest, below := strings.CutPrefix(m.Name, strings.TrimPrefix(dir+"/", "/"))
		if name, _, _ := strings.Cut(rest, "/"); below && members[name] == nil {
			members[name] = &resource{name: name, dir: true, modified: m.Created}
			self.members = append(self.members, members[name])
		}
		if below && m.Created.After(self.modified) {
			self.modified = m.Created
		}
	}
	return &davTree{self: self, member: func(name string) (*resource, error) { return members[name], nil }}, dir == "" || len(members) > 0
}

// propfindNames answers PROPFIND above the file systems.
func (q *request) propfindNames(tree *davTree) error {
	q.claim = new(budget.Claim)
	body, _, err := q.readXML("propfind")
	if err != nil {
		return err
	}
	depth, err := q.propfindDepth(true)
	if depth == "" {
		return err
	}
	return q.serveTree(tree, depth, body)
}
