package http

import (
	"context"
	nethttp "net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxNameElements bounds the lookups for an address without a colon: so many of its first
// elements may be the name of the file system.
const maxNameElements = 16

// address is what the path of a URL names.
type address struct {
	name  string // The name is NAME or NAME@VERSION.
	path  string
	plain bool  // A plain address has no colon: /fs/NAME/PATH.
	err   error // err says why the address is invalid.
}

// addresses holds the source and destination of one request.
type addresses struct{ source, destination address }

type addressesKey struct{}

// Resolve returns the file systems, or versions, that a request names: that of its URL, and then
// that of its Destination. Serving the returned request does not look them up again.
func (g *Gateway) Resolve(r *nethttp.Request) (_ *nethttp.Request, names []string, err error) {
	found, err := g.addressesOf(r)
	for _, a := range []address{found.source, found.destination} {
		if err == nil && a.err == nil {
			names = append(names, a.name)
		}
	}
	return r.WithContext(context.WithValue(r.Context(), addressesKey{}, found)), names, err
}

func (g *Gateway) addressesOf(r *nethttp.Request) (found addresses, err error) {
	if found, ok := r.Context().Value(addressesKey{}).(addresses); ok {
		return found, nil
	}
	// The API's requests keep their meaning: photos/2024:/x is not a path in photos for them.
	escaped := r.URL.EscapedPath()
	ofAPI := (r.URL.RawQuery != "" || r.Method == nethttp.MethodPatch) && strings.Contains(r.URL.Path+"/", ":/")
	if found.source, err = g.resolve(r.Context(), escaped, !ofAPI); err != nil {
		return found, err
	}
	header := r.Header.Get("Destination")
	if u, bad := url.Parse(header); bad != nil || header == "" {
		found.destination.err = invalid("Destination", header)
	} else {
		found.destination, err = g.resolve(r.Context(), u.EscapedPath(), wantsWebDAV(r, found.source))
	}
	return found, err
}

// resolve splits an escaped path. No medium's name continues another's, so the first elements
// that name a file system end the name, whatever colons follow.
func (g *Gateway) resolve(ctx context.Context, escaped string, mayBePlain bool) (address, error) {
	rest, ok := strings.CutPrefix(escaped, files.Prefix)
	for end, tried := 0, 0; ok && mayBePlain && tried < maxNameElements; tried++ {
		slash := strings.IndexByte(rest[end:], '/')
		if slash <= 0 {
			break
		}
		end += slash + 1
		name, err := url.PathUnescape(rest[:end-1])
		if err != nil || strings.HasSuffix(name, ":") {
			break
		}
		medium, _, _ := strings.Cut(name, "@")
		if atoll.IsCopyName(name) { // The medium of a copy may be gone.
			medium = name
		}
		if is, err := g.b.IsFileSystem(ctx, medium); err != nil {
			return address{}, err
		} else if is {
			a := address{plain: true}
			a.name, a.path, a.err = files.Parse(files.Address(name, "") + rest[end:])
			return a, nil
		}
	}
	var a address
	a.name, a.path, a.err = files.Parse(escaped)
	return a, nil
}

// pathOf returns the path that a URL has in the address's file system, in either spelling.
func (a address) pathOf(link string) (string, bool) {
	u, err := url.Parse(link)
	if err != nil || a.err != nil {
		return "", false
	}
	rest, ok := strings.CutPrefix(u.Path, files.Prefix+a.name)
	rest = strings.TrimPrefix(rest, ":")
	return files.Clean(rest), ok && (rest == "" || rest[0] == '/')
}

// webDAVPrograms begin the User-Agent of programs that cannot work without PROPFIND, so that none
// of them relies on the HTTP API's rules. Libraries do not belong here: a script may.
var webDAVPrograms = []string{"rclone/", "cadaver/", "litmus/", "WebDAVFS/", "Microsoft-WebDAV-MiniRedir/", "davfs2/", "gvfs/", "Cyberduck/", "WinSCP/"}

// wantsWebDAV reports whether a request gets WebDAV's meaning where the HTTP API has another,
// as for the DELETE of a directory that is not empty. The API has no plain addresses.
func wantsWebDAV(r *nethttp.Request, a address) bool {
	return a.plain || slices.ContainsFunc(webDAVPrograms, func(p string) bool { return strings.HasPrefix(r.UserAgent(), p) })
}
