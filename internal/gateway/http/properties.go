package http

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	nethttp "net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/webdav"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// The properties that clients set are one extended attribute, so that a PROPPATCH is atomic and
// they follow their file through renames, copies and versions. The file system checksums it.
const (
	propertiesXattr   = "user.atoll.webdav"
	propertiesVersion = 1
)

// storedList is the JSON value of propertiesXattr.
type storedList struct {
	Version    int              `json:"version"`
	Properties []storedProperty `json:"properties"`
}

type storedProperty struct {
	Space string `json:"space"`
	Name  string `json:"name"`
	Lang  string `json:"lang,omitempty"`
	XML   string `json:"xml"`
}

type properties = map[xml.Name]webdav.Property

func encodeProperties(all properties) ([]byte, error) {
	list := storedList{Version: propertiesVersion}
	for name, p := range all {
		list.Properties = append(list.Properties, storedProperty{name.Space, name.Local, p.Lang, string(p.InnerXML)})
	}
	slices.SortFunc(list.Properties, func(a, b storedProperty) int {
		return cmp.Or(strings.Compare(a.Space, b.Space), strings.Compare(a.Name, b.Name))
	})
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(list)
	return bytes.TrimSpace(b.Bytes()), err
}

// decodeProperties leaves out what would break an answer: any program on a mount can write the
// attribute.
func decodeProperties(value []byte) properties {
	var list storedList
	if json.Unmarshal(value, &list) != nil || list.Version != propertiesVersion {
		return nil
	}
	all := properties{}
	for _, p := range list.Properties {
		name := xml.Name{Space: p.Space, Local: p.Name}
		if wellFormed(p.Name, p.XML) && !isProtected(name) {
			all[name] = webdav.Property{XMLName: name, Lang: p.Lang, InnerXML: []byte(p.XML)}
		}
	}
	return all
}

func wellFormed(name, content string) bool {
	root, err := parseXML([]byte("<" + name + ">" + content + "</" + name + ">"))
	return err == nil && root != nil && root.name.Local == name
}

// isProtected reports whether a property is one of DAV's own, which the server computes.
func isProtected(name xml.Name) bool {
	byPrefix := strings.HasPrefix(name.Local, "get") || strings.HasPrefix(name.Local, "quota")
	return name.Space == davSpace && (byPrefix || slices.Contains([]string{"resourcetype", "displayname", "creationdate", "lockdiscovery", "supportedlock"}, name.Local))
}

func (q *request) storedProperties(ino uint64) (properties, error) {
	value, err := q.c.GetXattr(ino, propertiesXattr)
	if errors.Is(err, atoll.ErrNotExist) {
		return nil, nil
	}
	return decodeProperties(value), err
}

// modificationTime reads the properties by which Windows and rclone set a file's time.
func modificationTime(p webdav.Property) (t time.Time, is bool, err error) {
	text := strings.TrimSpace(string(p.InnerXML))
	switch p.XMLName {
	case xml.Name{Space: "urn:schemas-microsoft-com:", Local: "Win32LastModifiedTime"}:
		t, err = nethttp.ParseTime(text)
		return t, true, err
	case davName("lastmodified"):
		seconds, err := strconv.ParseInt(text, 10, 64)
		return time.Unix(seconds, 0), true, err
	}
	return t, false, nil
}

// proppatch answers PROPPATCH.
func (q *request) proppatch() error {
	body, _, err := q.readXML("propertyupdate")
	if err != nil {
		return err
	}
	p, err := q.there(q.path, true)
	if err != nil {
		return err
	}
	tree := &davTree{self: &resource{dir: p.attr.IsDir()}}
	tree.self.patch = func(changes []webdav.Proppatch) (result []webdav.Propstat, err error) {
		ino := p.attr.Ino
		err = q.change(&p, func() (err error) {
			if !p.got {
				return fs.ErrNotExist
			}
			if p.name != "" { // A link to ".." leads to a directory without a name.
				ino = p.attr.Ino
			}
			result, err = q.changeProperties(ino, changes)
			return err
		})
		if err == nil {
			err = q.c.Fsync(q.ctx, ino)
		}
		tree.err = q.about(q.path, err)
		return result, err
	}
	return q.serveTree(tree, "0", body)
}

// changeProperties makes all changes or none, and returns the status of each property.
func (q *request) changeProperties(ino uint64, changes []webdav.Proppatch) ([]webdav.Propstat, error) {
	stored, err := q.storedProperties(ino)
	if err != nil {
		return nil, err
	}
	if stored == nil {
		stored = properties{}
	}
	var set fs.Set
	var accepted []webdav.Property
	var refused []webdav.Propstat
	for _, change := range changes {
		for _, p := range change.Props {
			when, isTime, err := modificationTime(p)
			switch {
			case isProtected(p.XMLName) || isTime && change.Remove:
				refused = append(refused, webdav.Propstat{Status: nethttp.StatusForbidden, Props: []webdav.Property{p}})
				continue
			case err != nil || !wellFormed(p.XMLName.Local, string(p.InnerXML)):
				refused = append(refused, webdav.Propstat{Status: nethttp.StatusConflict, Props: []webdav.Property{p}})
				continue
			case isTime:
				set = fs.Set{Fields: fs.SetMtime, Mtime: fs.Nanoseconds(when.Unix(), 0)}
			case change.Remove:
				delete(stored, p.XMLName)
			default:
				stored[p.XMLName] = p
			}
			accepted = append(accepted, p)
		}
	}
	if len(refused) > 0 && len(accepted) > 0 {
		refused = append(refused, webdav.Propstat{Status: nethttp.StatusFailedDependency, Props: accepted})
	}
	if len(refused) > 0 {
		return refused, nil
	}
	if err := q.storeProperties(ino, stored); err != nil {
		return nil, err
	}
	return []webdav.Propstat{{Status: nethttp.StatusOK, Props: accepted}}, q.apply(ino, attrs{set: set})
}

func (q *request) storeProperties(ino uint64, all properties) error {
	if len(all) == 0 {
		if err := q.c.RemoveXattr(ino, propertiesXattr); err != fs.ErrNoAttr {
			return err
		}
		return nil
	}
	value, err := encodeProperties(all)
	if err != nil {
		return err
	}
	if len(value) > fs.MaxAttrValue {
		return fmt.Errorf("its properties would have more than %d bytes: %w", fs.MaxAttrValue, atoll.ErrNoSpace)
	}
	return q.c.SetXattr(ino, propertiesXattr, value, 0)
}
