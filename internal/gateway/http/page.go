package http

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"html/template"
	nethttp "net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

//go:embed page.html
var pages embed.FS

// maxRows is how many entries a page shows.
const maxRows = 10_000

// crumb is a link to a directory above.
type crumb struct{ Name, Link string }

// row is a line of a table.
type row struct {
	Name, Link, Icon, Size, Time, Note string
	attr                               fs.Attr
}

// view is what a page shows.
type view struct {
	Title    string
	Crumbs   []crumb
	Heads    []crumb // of the columns; their links sort
	Rows     []row
	Versions []crumb
	Now      string // the version that is shown
	Foot     string
	Problem  string
	Hint     string
}

// render sends a page. It loads nothing and runs nothing.
func render(w nethttp.ResponseWriter, code int, v view) error {
	t, err := template.ParseFS(pages, "page.html")
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := t.Execute(&b, v); err != nil {
		return err
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'")
	h.Set("Referrer-Policy", "same-origin")
	w.WriteHeader(code)
	_, err = w.Write(b.Bytes())
	return begun(err)
}

func errorPage(w nethttp.ResponseWriter, code int, err error) {
	// That the page does not arrive is the client's doing.
	_ = render(w, code, view{Title: nethttp.StatusText(code), Crumbs: []crumb{{"file systems", files.Prefix}}, Problem: err.Error(), Hint: api.Hint(err)})
}

// mediaPage lists file systems.
func mediaPage(w nethttp.ResponseWriter, list []Medium) error {
	v := view{Title: "File systems", Crumbs: []crumb{{"file systems", files.Prefix}}, Heads: []crumb{{Name: "Name"}, {Name: ""}, {Name: "Made"}}}
	for _, m := range list {
		v.Rows = append(v.Rows, row{Name: m.Name, Link: files.Address(m.Name, ""), Icon: "▣", Time: day(m.Created)})
	}
	v.Foot = fmt.Sprintf("%d file systems", len(list))
	return render(w, nethttp.StatusOK, v)
}

func day(t time.Time) string { return t.Local().Format("2006-01-02 15:04") }

// page shows a directory.
func (q *request) page(p place) error {
	v := view{Title: path.Base(q.name + ":/" + q.path), Crumbs: q.crumbs()}
	var total int64
	err := q.children(p.attr.Ino, func(ch child) error {
		if len(v.Rows) == maxRows {
			return errEnough
		}
		r, err := q.row(ch)
		if err != nil {
			return err
		}
		if r.Size != "" {
			total += ch.attr.Size
		}
		v.Rows = append(v.Rows, r)
		return nil
	})
	v.Foot = fmt.Sprintf("%d entries, %s", len(v.Rows), atoll.HumanSize(total))
	if err == errEnough {
		v.Foot, err = fmt.Sprintf("the first %d entries", maxRows), nil
	}
	if err != nil {
		return q.about(q.path, err)
	}
	by := q.r.URL.Query().Get("sort")
	sortRows(v.Rows, by)
	here := files.Address(q.name, q.path)
	for _, c := range []string{"name", "size", "time"} {
		link := here + "?sort=" + c
		if by == c || by == "" && c == "name" {
			link = here + "?sort=-" + c
		}
		v.Heads = append(v.Heads, crumb{strings.ToUpper(c[:1]) + c[1:], link})
	}
	if err := q.history(&v); err != nil {
		return err
	}
	return render(q.w, nethttp.StatusOK, v)
}

// errEnough ends the reading of a directory that is too large for a page.
var errEnough = fmt.Errorf("enough: %w", atoll.ErrTooLarge)

func (q *request) crumbs() []crumb {
	out := []crumb{{"file systems", files.Prefix}, {q.name, files.Address(q.name, "")}}
	at := ""
	for _, e := range elements(q.path) {
		at += "/" + e
		out = append(out, crumb{e, files.Address(q.name, at)})
	}
	return out
}

func (q *request) row(ch child) (row, error) {
	r := row{Name: ch.name, Link: files.Address(q.name, q.path+"/"+ch.name), Time: day(time.Unix(0, ch.attr.Mtime)), attr: ch.attr}
	switch typeOf(ch.attr.Mode) {
	case files.TypeDir:
		r.Icon, r.Name = "▸", r.Name+"/"
	case files.TypeSymlink:
		to, err := q.c.Readlink(ch.attr.Ino)
		if err != nil {
			return r, err
		}
		r.Icon, r.Note = "↪", "→ "+to
	case files.TypeFile:
		r.Size = atoll.HumanSize(ch.attr.Size)
	default:
		r.Icon, r.Link = "◦", ""
	}
	return r, nil
}

// sortRows puts directories first, and the rest by name, size or time; "-" turns it.
func sortRows(rows []row, by string) {
	key, down := strings.CutPrefix(by, "-")
	slices.SortFunc(rows, func(a, b row) int {
		if a.attr.IsDir() != b.attr.IsDir() {
			if a.attr.IsDir() {
				return -1
			}
			return 1
		}
		c := 0
		switch key {
		case "size":
			c = cmp.Compare(a.attr.Size, b.attr.Size)
		case "time":
			c = cmp.Compare(a.attr.Mtime, b.attr.Mtime)
		}
		if c == 0 {
			c = strings.Compare(a.Name, b.Name)
		}
		if down {
			return -c
		}
		return c
	})
}

// history links to the same directory in other versions.
func (q *request) history(v *view) error {
	if atoll.IsCopyName(q.name) {
		return nil
	}
	medium, now, _ := strings.Cut(q.name, "@")
	list, err := q.b.FileVersions(q.ctx, medium)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return nil
	}
	v.Now = cmp.Or(now, "now")
	v.Versions = append(v.Versions, crumb{"now", files.Address(medium, q.path)})
	for _, x := range list[:min(len(list), 50)] {
		name := x.Name
		if x.Memo != "" {
			name += " (" + x.Memo + ")"
		}
		v.Versions = append(v.Versions, crumb{name + ", " + day(x.Time), files.Address(medium+"@"+x.Name, q.path)})
	}
	return nil
}
