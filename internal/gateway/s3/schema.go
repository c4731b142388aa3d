package s3

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"reflect"
	"strings"
)

// Package xml skips an element that its target lacks, and keeps the last of several. Either would drop a part of a
// request (OB5), so each document is also compared with its target's type.

// schema is what one element may contain.
type schema struct {
	children map[string]*schema
	content  reflect.Type // This has more children, which are added on the first visit, since types can be recursive.
	repeats  bool         // The element may occur several times.
	any      *schema      // This, unless nil, stands for all other children.
}

// child returns the schema of an element inside s, or nil.
func (s *schema) child(name string) *schema {
	if t := s.content; t != nil {
		s.content = nil
		s.addFields(t)
	}
	return cmp.Or(s.children[name], s.any)
}

// addFields follows the rules of xml.Unmarshal for the fields of a struct.
func (s *schema) addFields(t reflect.Type) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return
	}
	for _, f := range reflect.VisibleFields(t) {
		path, option, _ := strings.Cut(f.Tag.Get("xml"), ",")
		switch {
		case f.Anonymous || !f.IsExported() || f.Name == "XMLName" || path == "-" || option == "chardata":
		case option == "any":
			s.any = &schema{content: f.Type, repeats: true}
		default:
			at := s
			for name := range strings.SplitSeq(cmp.Or(path, f.Name), ">") {
				if at.children == nil {
					at.children = map[string]*schema{}
				}
				at.children[name] = cmp.Or(at.children[name], &schema{})
				at = at.children[name]
			}
			at.content, at.repeats = f.Type, f.Type.Kind() == reflect.Slice
		}
	}
}

// refuseDropped refuses a document of which v has not got everything. xml.Unmarshal has accepted it.
func refuseDropped(text []byte, v any) error {
	top := &schema{any: &schema{content: reflect.TypeOf(v)}}
	return top.check(xml.NewDecoder(bytes.NewReader(text)), "the request")
}

// check reads the children of an element, up to its end.
func (s *schema) check(d *xml.Decoder, name string) error {
	var seen map[*schema]bool
	for {
		token, err := d.RawToken()
		if _, ends := token.(xml.EndElement); ends || err != nil { // After countNodes, the only error is the document's end.
			return nil
		}
		start, ok := token.(xml.StartElement)
		if !ok {
			continue
		}
		child := s.child(start.Name.Local)
		switch {
		case child == nil:
			return notImplemented("the element %.100s in %.100s", start.Name.Local, name)
		case seen[child]:
			return refuse(400, "MalformedXML", "The element %.100s occurs twice in %.100s.", start.Name.Local, name)
		case child.repeats:
		case seen == nil:
			seen = map[*schema]bool{child: true}
		default:
			seen[child] = true
		}
		if err := child.check(d, start.Name.Local); err != nil {
			return err
		}
	}
}
