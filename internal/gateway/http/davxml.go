package http

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// These constants bound the XML of a request. Answers repeat a namespace for each element that is in it, so the size of
// the body alone would not bound them.
const (
	maxXMLBytes     = 64 << 10
	maxXMLNodes     = 1024 // Both elements and attributes count.
	maxXMLDepth     = 32
	maxXMLNamespace = 256
)

const (
	davSpace  = "DAV:"
	xmlHeader = `<?xml version="1.0" encoding="UTF-8"?>`
	xmlType   = "application/xml; charset=utf-8"
)

func davName(local string) xml.Name { return xml.Name{Space: davSpace, Local: local} }

// element is an XML element without its attributes. One without a name is text.
type element struct {
	name     xml.Name
	text     string
	children []*element
}

// child returns the first child of that name in DAV's namespace. Both may be nil.
func (e *element) child(local string) *element {
	if e != nil {
		for _, c := range e.children {
			if c.name == davName(local) {
				return c
			}
		}
	}
	return nil
}

// writeContent writes what is in an element, for a document that calls DAV's namespace D.
func (e *element) writeContent(b *strings.Builder) {
	for _, c := range e.children {
		name, declaration := c.name.Local, ` xmlns="`+escapeXML(c.name.Space)+`"`
		if name == "" {
			b.WriteString(escapeXML(c.text))
			continue
		}
		if c.name.Space == davSpace {
			name, declaration = "D:"+name, ""
		}
		b.WriteString("<" + name + declaration + ">")
		c.writeContent(b)
		b.WriteString("</" + name + ">")
	}
}

func escapeXML(s string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(s)) // A Builder does not fail.
	return b.String()
}

// parseXML returns the root of a document that is well-formed and within the bounds, or nil for
// an empty one.
func parseXML(text []byte) (*element, error) {
	document := &element{}
	open, nodes := []*element{document}, 0
	for decoder := xml.NewDecoder(bytes.NewReader(text)); ; {
		token, err := decoder.Token()
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("the body is not XML in UTF-8: %v: %w", err, atoll.ErrInvalid)
		}
		inner := open[len(open)-1]
		switch t := token.(type) {
		case xml.StartElement:
			nodes += 1 + len(t.Attr)
			if nodes > maxXMLNodes || len(open) > maxXMLDepth {
				return nil, fmt.Errorf("the XML has more than %d elements and attributes, or more than %d levels: %w", maxXMLNodes, maxXMLDepth, atoll.ErrTooLarge)
			}
			if err := checkNames(t); err != nil {
				return nil, err
			}
			e := &element{name: t.Name}
			inner.children, open = append(inner.children, e), append(open, e)
		case xml.EndElement:
			open = open[:len(open)-1]
		case xml.CharData:
			if inner != document {
				inner.children = append(inner.children, &element{text: string(t)})
			} else if len(bytes.Trim(t, " \t\r\n\ufeff")) > 0 {
				return nil, fmt.Errorf("the XML has text outside its root: %w", atoll.ErrInvalid)
			}
		case xml.Directive:
			return nil, fmt.Errorf("the XML has a document type: %w", atoll.ErrInvalid)
		}
	}
	switch len(document.children) {
	case 0:
		return nil, nil
	case 1:
		return document.children[0], nil
	}
	return nil, fmt.Errorf("the XML has several roots: %w", atoll.ErrInvalid)
}

// checkNames refuses what package xml lets through, but clients could not read in an answer.
func checkNames(e xml.StartElement) error {
	first := e.Name.Local[0]
	startsWithDigit := '0' <= first && first <= '9'
	if strings.Contains(e.Name.Local, ":") || first == '-' || first == '.' || startsWithDigit {
		return invalid("XML name", e.Name.Local)
	}
	for _, a := range e.Attr {
		prefixed := a.Name.Space == "xmlns"
		if prefixed && a.Value == "" {
			return invalid("empty XML namespace for the prefix", a.Name.Local)
		}
		if (prefixed || a.Name.Local == "xmlns") && len(a.Value) > maxXMLNamespace {
			return fmt.Errorf("an XML namespace has more than %d bytes: %w", maxXMLNamespace, atoll.ErrTooLarge)
		}
	}
	return nil
}

// readXML returns a request's body and its root, which is nil or has the given name.
func (q *request) readXML(rootName string) (body []byte, root *element, err error) {
	if q.r.ContentLength == 0 { // A read deadline would stay set, and cancel a long answer.
		return nil, nil, nil
	}
	size := int64(maxXMLBytes)
	if q.r.ContentLength >= 0 {
		size = min(size, q.r.ContentLength)
	}
	body = make([]byte, size+1)
	n, err := q.fill(body)
	if n > maxXMLBytes {
		return nil, nil, fmt.Errorf("the body has more than %d bytes: %w", maxXMLBytes, atoll.ErrTooLarge)
	} else if !errors.Is(err, io.EOF) {
		return nil, nil, q.lost(err)
	}
	if root, err = parseXML(body[:n]); root == nil {
		return nil, nil, err
	}
	if root.name != davName(rootName) {
		return nil, nil, invalid("XML root (want DAV:"+rootName+")", root.name.Space+root.name.Local)
	}
	return body[:n], root, nil
}
