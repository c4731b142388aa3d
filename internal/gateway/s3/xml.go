package s3

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"io"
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

// These constants bound the XML of a request, since its size alone does not bound the memory for decoding it.
const (
	maxXMLNodes = 100_000 // A completion may have eight elements for each part.
	maxXMLDepth = 16
	maxXMLToken = 64 << 10
	// nodeMemory is about what a decoded element takes in a growing slice.
	nodeMemory = 128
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

// key is text for a value by which a client goes on. A character that XML 1.0 lacks becomes a reference, as at Amazon.
// Most parsers refuse that, whereas text's replacement would name another key.
func (d *document) key(name, value string) {
	lacking := func(r rune) bool { return r < ' ' || r == 0xfffe || r == 0xffff }
	if !strings.ContainsFunc(value, lacking) {
		d.text(name, value)
		return
	}
	d.element(name, func() {
		for _, r := range value {
			d.WriteString("&#x" + strconv.FormatInt(int64(r), 16) + ";")
		}
	})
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
		if err := q.planVersion(); err != nil {
			return err
		}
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
	return q.decodeXML(text, v)
}

// decodeXML decodes a document that is within the bounds, once there is memory for its elements.
func (q *request) decodeXML(text []byte, v any) error {
	nodes, err := countNodes(text)
	if err != nil {
		return err
	}
	if size := int64(nodes) * nodeMemory; size > smallBuffer {
		if err := cmp.Or(q.reserve(q.claim.Held()+size), q.confirmKey(q.ctx)); err != nil { // The wait may have been long.
			return err
		}
	}
	if xml.Unmarshal(text, v) != nil {
		return errMalformedXML
	}
	return refuseDropped(text, v)
}

// countNodes returns the number of elements and attributes in a document, and refuses one beyond the bounds.
func countNodes(text []byte) (nodes int, err error) {
	rest := &io.LimitedReader{R: bytes.NewReader(text)}
	for d, depth := xml.NewDecoder(rest), 0; ; {
		rest.N = maxXMLToken // The decoder collects all attributes of a tag before it returns any.
		token, err := d.RawToken()
		switch t := token.(type) {
		case xml.StartElement:
			nodes, depth = nodes+1+len(t.Attr), depth+1
		case xml.EndElement:
			depth--
		}
		switch {
		case nodes > maxXMLNodes || depth > maxXMLDepth || rest.N == 0:
			return 0, refuse(400, "MalformedXML", "The XML exceeds %d elements and attributes, %d levels, or %d bytes in one tag or text.",
				maxXMLNodes, maxXMLDepth, maxXMLToken)
		case err == io.EOF:
			return nodes, nil
		case err != nil || depth < 0:
			return 0, errMalformedXML
		}
	}
}
