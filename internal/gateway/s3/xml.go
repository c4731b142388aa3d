package s3

import (
	"bytes"
	"encoding/xml"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	namespace = "http://s3.amazonaws.com/doc/2006-03-01/"
	// stallAfter is how long an operation may be silent before it sends white space, so that no client or proxy gives up.
	stallAfter = 10 * time.Second
)

// document is an XML answer. It is written by hand, because reflection would dominate a listing.
type document struct{ bytes.Buffer }

func (d *document) tag(open, name string) {
	d.WriteString(open)
	d.WriteString(name)
	d.WriteByte('>')
}

func (d *document) element(name string, content func()) {
	d.tag("<", name)
	content()
	d.tag("</", name)
}

func (d *document) text(name, value string) {
	d.tag("<", name)
	if strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' || r == '<' || r == '>' || r == '&' }) {
		_ = xml.EscapeText(d, []byte(value)) // A buffer does not fail.
	} else {
		d.WriteString(value)
	}
	d.tag("</", name)
}

func (d *document) optional(name, value string) {
	if value != "" {
		d.text(name, value)
	}
}

func (d *document) number(name string, n int64) { d.text(name, strconv.FormatInt(n, 10)) }
func (d *document) flag(name string, b bool)    { d.text(name, strconv.FormatBool(b)) }

func (d *document) time(name string, t time.Time) {
	d.text(name, strings.TrimSuffix(t.UTC().Format(time.RFC3339), "Z")+".000Z")
}

func (d *document) user(name, user string) {
	d.element(name, func() {
		d.text("ID", user)
		d.text("DisplayName", user)
	})
}

// root writes a document's outermost element.
func (d *document) root(name string, content func(*document)) *document {
	d.tag("<", name+` xmlns="`+namespace+`"`)
	content(d)
	d.tag("</", name)
	return d
}

// reply answers with a document of the given root element.
func (q *request) reply(root string, content func(*document)) error {
	return q.send(http.StatusOK, new(document).root(root, content))
}

// replyEncoded is reply for a value that package xml encodes.
func (q *request) replyEncoded(root string, v any) error {
	d := &document{}
	if err := xml.NewEncoder(d).EncodeElement(v, xml.StartElement{Name: xml.Name{Space: namespace, Local: root}}); err != nil {
		return err
	}
	return q.send(http.StatusOK, d)
}

func (q *request) send(status int, d *document) error {
	if !q.stalling {
		q.w.Header().Set("Content-Length", strconv.Itoa(len(xml.Header)+d.Len()))
		if err := q.beginDocument(status); err != nil {
			return err
		}
	}
	return q.write(d.Bytes())
}

func (q *request) beginDocument(status int) error {
	q.w.Header().Set("Content-Type", "application/xml")
	q.begin(status)
	return q.write([]byte(xml.Header))
}

// keepAlive is called between the steps of a long operation. Once it has sent something, the status is
// 200 and an error is in the body, as clients of copies and completions expect.
func (q *request) keepAlive() error {
	if time.Since(q.spoke) < stallAfter {
		return nil
	}
	q.spoke = time.Now()
	if !q.stalling {
		q.stalling = true
		if err := q.beginDocument(http.StatusOK); err != nil {
			return err
		}
	}
	if err := q.write([]byte{' '}); err != nil {
		return err
	}
	return http.NewResponseController(q.w).Flush()
}

// readXML decodes a verified body of at most limit bytes.
func (q *request) readXML(v any, limit int64) error {
	text, err := q.readAll(limit)
	if err != nil {
		return err
	}
	if xml.Unmarshal(text, v) != nil {
		return errMalformedXML
	}
	return nil
}

// unknown collects the elements that a request has beyond those that are implemented.
type unknown []struct{ XMLName xml.Name }

func (u unknown) refuse(where string) error {
	if len(u) > 0 {
		return notImplemented("%s in %s", u[0].XMLName.Local, where)
	}
	return nil
}
