package mimei

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/mimei"
)

// Files for browsers: /mm/MID[:VER]/PATH of a file system, and /mf?mmsid=HANDLE of an
// open file. Without ?sid=SESSION the rights are those of a guest.
//
// A page is its author's, and its scripts can read its address. So none run where that has
// a session or a handle, which is as good as its session. A browser is led from there to
// /mm/TICKET@MID[:VER]/PATH, where links between the files work, too. A ticket is the id of
// the session, sealed so that it is good for this door and this medium alone.

// The sandboxes of pages, which keep them apart from this address's own.
const (
	withScripts    = "sandbox allow-scripts allow-forms allow-popups allow-downloads"
	withoutScripts = "sandbox allow-downloads"
)

// newSeal makes what seals tickets, which end with the server as sessions do.
func newSeal() cipher.AEAD {
	var key [32]byte
	rand.Read(key[:])
	block, err := aes.NewCipher(key[:])
	atoll.Assert(err == nil, "key of tickets: %v", err)
	seal, err := cipher.NewGCMWithRandomNonce(block)
	atoll.Assert(err == nil, "seal of tickets: %v", err)
	return seal
}

// ticket makes the ticket of a session for a medium.
func (s *Service) ticket(sid, mid string) string {
	return hex.EncodeToString(s.seal.Seal(nil, nil, []byte(sid), []byte(mid)))
}

// address returns what a request for /mm names. Names of media have no "@".
func (s *Service) address(r *http.Request) (sid, mid, ver string, err error) {
	ticket, where, sealed := strings.Cut(r.PathValue("mid"), "@")
	if !sealed {
		where = ticket
	}
	mid, ver, _ = strings.Cut(where, ":")
	if _, err := s.session(mid); err == nil {
		return "", "", "", fail(mimei.ErrArg, "want a mid in the address; handles are for /mf")
	}
	if !sealed {
		return r.URL.Query().Get("sid"), mid, ver, nil
	}
	b, err := hex.DecodeString(ticket)
	if err == nil {
		b, err = s.seal.Open(nil, nil, b, []byte(mid))
	}
	if err != nil {
		return "", "", "", fail(mimei.ErrSession, "the ticket has ended, or is not for this medium")
	}
	return string(b), mid, ver, nil
}

// seeker reads a file for http.ServeContent.
type seeker struct {
	*reader
	pos int64
}

// Read implements io.Reader.
func (s *seeker) Read(p []byte) (int, error) {
	if s.pos >= s.size {
		return 0, io.EOF
	}
	n, err := s.readAt(p[:min(int64(len(p)), s.size-s.pos)], s.pos)
	if s.pos += int64(n); n == 0 && err == nil {
		err = io.EOF // it became shorter meanwhile
	}
	return n, err
}

// Seek implements io.Seeker.
func (s *seeker) Seek(off int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		off += s.pos
	case io.SeekEnd:
		off += s.size
	}
	if off < 0 {
		return 0, errors.New("seek before the beginning")
	}
	s.pos = off
	return off, nil
}

// refuse answers an error as text.
func refuse(w http.ResponseWriter, err error) {
	e := convert(err)
	http.Error(w, e.Text, status(e.Code))
}

// serveMedium serves /mm/MID[:VER]/PATH.
func (s *Service) serveMedium(w http.ResponseWriter, r *http.Request) {
	if err := s.enter(); err != nil {
		refuse(w, err)
		return
	}
	defer s.calls.Done()
	sid, mid, ver, err := s.address(r)
	if err != nil {
		refuse(w, err)
		return
	}
	path := "/" + r.PathValue("path")
	c := calls{s}
	id, err := c.openForWeb(r, sid, mid, ver, path)
	if err != nil {
		refuse(w, err)
		return
	}
	s.spare(id)
	defer func() { _ = c.MMClose(r.Context(), id) }() // It may have ended with the session.
	i, err := c.MFStat(r.Context(), id)
	query := r.URL.Query()
	switch secret := query.Get("sid") != ""; {
	case err != nil:
		refuse(w, err)
	case secret && strings.Contains(r.Header.Get("Accept"), "text/html"):
		query.Del("sid")
		where := url.PathEscape(s.ticket(sid, mid) + "@" + mid + strings.TrimSuffix(":"+ver, ":")) // names may have slashes
		http.Redirect(w, r, "/mm/"+where+(&url.URL{Path: path, RawQuery: query.Encode()}).String(), http.StatusFound)
	case !i.FIsDir && secret:
		s.serveHandle(w, r, id, withoutScripts)
	case !i.FIsDir:
		s.serveHandle(w, r, id, withScripts)
	case !strings.HasSuffix(r.URL.Path, "/"):
		http.Redirect(w, r, (&url.URL{Path: r.URL.Path + "/", RawPath: r.URL.EscapedPath() + "/", RawQuery: r.URL.RawQuery}).String(), http.StatusMovedPermanently)
	default:
		s.serveDirectory(w, r, id, path)
	}
}

// openForWeb opens a path, or the page index.html of a directory.
func (c calls) openForWeb(r *http.Request, sid, mid, ver, path string) (string, error) {
	if strings.HasSuffix(path, "/") {
		id, err := c.MMOpen(r.Context(), sid, mid, ver, path+"index.html")
		if err == nil || convert(err).Code != mimei.ErrNotExist {
			return id, err
		}
	}
	return c.MMOpen(r.Context(), sid, mid, ver, path)
}

// serveOpen serves /mf?mmsid=HANDLE.
func (s *Service) serveOpen(w http.ResponseWriter, r *http.Request) {
	if err := s.enter(); err != nil {
		refuse(w, err)
		return
	}
	defer s.calls.Done()
	s.serveHandle(w, r, r.URL.Query().Get("mmsid"), withoutScripts)
}

// serveHandle sends a file, or the ranges of it that are asked for.
func (s *Service) serveHandle(w http.ResponseWriter, r *http.Request, id, sandbox string) {
	h, t, ino, err := s.file(r.Context(), id, false)
	if err != nil {
		refuse(w, err)
		return
	}
	f, err := h.reader(r.Context(), t, ino)
	if err != nil {
		refuse(w, err)
		return
	}
	tp, err := h.mimeType(r.Context(), t, ino)
	if err != nil {
		refuse(w, err)
		return
	}
	a, err := t.Attr(ino)
	if err != nil {
		refuse(w, err)
		return
	}
	head := w.Header()
	head.Set("Content-Type", tp)
	head.Set("X-Content-Type-Options", "nosniff")
	head.Set("Content-Security-Policy", sandbox)
	head.Set("Referrer-Policy", "no-referrer")
	if f.mac != nil {
		head.Set("ETag", `"`+f.mac.id+`"`)
	} else {
		head.Set("ETag", fmt.Sprintf(`"%x-%x-%x"`, ino, a.Ctime, f.size))
	}
	http.ServeContent(w, r, "", time.Unix(0, a.Mtime), &seeker{reader: f})
}

// serveDirectory lists a directory with links.
func (s *Service) serveDirectory(w http.ResponseWriter, r *http.Request, id, path string) {
	all, err := calls{s}.MFReaddir(r.Context(), id)
	if err != nil {
		refuse(w, err)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	fmt.Fprintf(w, "<!doctype html><meta charset=utf-8><title>%s</title><h1>%[1]s</h1><pre>\n", html.EscapeString(path))
	for _, i := range all {
		name := i.FName
		if i.FIsDir {
			name += "/"
		}
		link := (&url.URL{Path: "./" + name}).String()
		fmt.Fprintf(w, "%12d  %s  <a href=\"%s\">%s</a>\n", i.FSize, i.FModTime.Format(time.DateTime), html.EscapeString(link), html.EscapeString(name))
	}
	fmt.Fprintln(w, "</pre>")
}

// serveVar serves /getvar?name=NAME&sid=SESSION&arg0=…, as JSON, a text alone with
// nojson.
func (s *Service) serveVar(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	args := []any{q.Get("sid"), q.Get("name")}
	for i := 0; q.Has(fmt.Sprintf("arg%d", i)); i++ {
		args = append(args, q.Get(fmt.Sprintf("arg%d", i)))
	}
	x, err := s.Call(r.Context(), "GetVar", args)
	if text, ok := x.(string); ok && err == nil && q.Has("nojson") {
		fmt.Fprint(w, text)
		return
	}
	answer(w, x, err)
}
