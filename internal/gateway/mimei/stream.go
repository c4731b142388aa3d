package mimei

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// A version of a medium travels between clusters as a stream of items, with all of it or
// with what differs from a version before. Each item is
//
//	length of head:4 | length of data:4 | head, as JSON | data
//
// in big-endian. The first item is the heading, the last the signature of the author's
// cluster: a mid belongs to its author, so nobody else may say what is in it. Mac files
// come before what refers to them. A reader refuses other versions of the format than its
// own, and items that it does not know.
const streamFormat = 1

// The operations of items.
const (
	opHead = "head"
	opEnd  = "end"

	// Of databases. Data are the elements: each with its length:4.
	opKey  = "key"  // a key with its elements, in the place of one that is there
	opMore = "more" // more elements of it
	opDel  = "del"
	// opTimes has fields of the hash before it, each with when it expires:8, in ms since 1970. It has
	// no kind, so that a primary which does not know it refuses it.
	opTimes = "times"

	// Of file systems.
	opDir    = "dir"
	opFile   = "file" // its data follow
	opLink   = "link"
	opRemove = "rm"
	opMac    = "mac" // a Mac file, whose data follow
	opData   = "data"
)

const (
	maxItem     = 16 << 20                           // bytes of an item's head, the first of which has all references
	maxPayload  = pageBytes + maxKey + maxValue + 64 // of its data
	pageBytes   = 1 << 20                            // after which a new item begins
	maxElements = pageBytes/4 + 2                    // of an item, since each counts with its length
)

// item is the head of an item, and its data.
type item struct {
	Op     string            `json:"op"`
	Head   *heading          `json:"head,omitempty"`
	Kind   db.Kind           `json:"kind,omitempty"`
	Name   []byte            `json:"name,omitempty"`
	Expire int64             `json:"expire,omitempty"` // ms since 1970
	Path   string            `json:"path,omitempty"`   // or macid
	Mode   uint32            `json:"mode,omitempty"`
	Mtime  int64             `json:"mtime,omitempty"` // ns since 1970
	Size   int64             `json:"size,omitempty"`
	Off    int64             `json:"off,omitempty"`
	Target string            `json:"target,omitempty"`
	Attrs  map[string][]byte `json:"attrs,omitempty"`
	Key    []byte            `json:"key,omitempty"` // of the author
	Sig    []byte            `json:"sig,omitempty"`

	data []byte
}

// heading says what a stream is of.
type heading struct {
	Format  int            `json:"format"`
	Cluster string         `json:"cluster"` // that it comes from
	Mid     string         `json:"mid"`
	Author  string         `json:"author"`
	App     string         `json:"app"`
	Ext     string         `json:"ext"`
	Mark    string         `json:"mark"`
	Type    byte           `json:"type"`
	Unified bool           `json:"unified"` // a database of Redis's kind
	Created time.Time      `json:"created"`
	Ver     string         `json:"ver"`
	ID      string         `json:"id"` // of the version, wherever it is
	Memo    string         `json:"memo"`
	Base    string         `json:"base"` // the version that the rest differs from; "" for none
	BaseID  string         `json:"baseID"`
	Refs    map[string]int `json:"refs"`
}

// appendItem appends an item as it is written.
func appendItem(b []byte, i *item) ([]byte, error) {
	head, err := json.Marshal(i)
	if err != nil {
		return b, err
	}
	if len(head) > maxItem {
		return b, fail(mimei.ErrTooLarge, "the references take %d bytes; an export carries %d", len(head), maxItem)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(head)))
	b = binary.BigEndian.AppendUint32(b, uint32(len(i.data)))
	return append(append(b, head...), i.data...), nil
}

// items reads a stream.
type items struct {
	r   io.Reader
	sum hash.Hash // of all items but the last
}

func readItems(r io.Reader) *items { return &items{r: r, sum: sha256.New()} }

// next returns the next item, io.EOF behind the last.
func (s *items) next() (*item, error) {
	bad := func(err error) error {
		return fail(mimei.ErrIntegrity, "the stream is cut short or damaged: %v", err)
	}
	var lens [8]byte
	if _, err := io.ReadFull(s.r, lens[:]); err != nil {
		if err == io.EOF {
			return nil, err
		}
		return nil, bad(err)
	}
	head, data := binary.BigEndian.Uint32(lens[:]), binary.BigEndian.Uint32(lens[4:])
	if head > maxItem || data > maxPayload {
		return nil, bad(fmt.Errorf("an item of %d and %d bytes", head, data))
	}
	var b bytes.Buffer // grows with what is there, not with what is said
	if n, err := io.CopyN(&b, s.r, int64(head)+int64(data)); err != nil {
		return nil, bad(fmt.Errorf("%d bytes of an item of %d: %v", n, head+data, err))
	}
	i := &item{}
	if err := json.Unmarshal(b.Bytes()[:head], i); err != nil {
		return nil, bad(err)
	}
	i.data = b.Bytes()[head:]
	if i.Op != opEnd {
		s.sum.Write(lens[:])
		s.sum.Write(b.Bytes())
	}
	return i, nil
}

// statement is what an author signs.
func (s *items) statement() []byte { return s.sum.Sum([]byte("atoll mimei export\n")) }

// verify reads a whole stream and returns its heading, if the author signed it.
func (s *items) verify(ctx context.Context) (*heading, error) {
	first, err := s.next()
	if err != nil || first.Op != opHead || first.Head == nil {
		return nil, fail(mimei.ErrArg, "the file is not an export of a medium")
	}
	h := first.Head
	if h.Format != streamFormat {
		return nil, fail(mimei.ErrUnsupported, "the export has format %d; this server reads %d", h.Format, streamFormat)
	}
	for {
		i, err := s.next()
		if err == io.EOF {
			return nil, fail(mimei.ErrIntegrity, "the stream is cut short: it has no signature")
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return nil, err
		}
		if i.Op != opEnd {
			continue
		}
		owner := sha256.Sum256(i.Key)
		switch {
		case len(i.Key) != ed25519.PublicKeySize || digest(owner[:]) != h.Author || midOf(h.Author, h.App, h.Ext, h.Mark) != h.Mid:
			return nil, fail(mimei.ErrIntegrity, "medium %s does not belong to who signed the export", shorten(h.Mid))
		case !ed25519.Verify(i.Key, s.statement(), i.Sig):
			return nil, fail(mimei.ErrIntegrity, "the export is not what its author signed")
		}
		return h, nil
	}
}

// packed puts elements together, each with its length.
func packed(list [][]byte) []byte {
	var b []byte
	for _, p := range list {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(p))), p...)
	}
	return b
}

func unpacked(b []byte) (list [][]byte, err error) {
	for len(b) > 0 {
		if len(b) < 4 || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-4) {
			return nil, fmt.Errorf("elements cut short: %w", atoll.ErrCorrupt)
		}
		if len(list) == maxElements {
			return nil, fmt.Errorf("more than %d elements: %w", maxElements, atoll.ErrCorrupt)
		}
		n := binary.BigEndian.Uint32(b)
		list, b = append(list, b[4:4+n:4+n]), b[4+n:]
	}
	return list, nil
}
