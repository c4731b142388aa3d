package value

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A packed value is its JSON, in which {"$raw": "OFFSET:LENGTH"} stands for bytes that are
// behind it as they are:
//
//	length of the JSON:4, big-endian | JSON | bytes
const (
	rawName = "$raw"
	rawFrom = 512 // shorter ones are in the JSON
)

// Pack returns a value in packed form, which costs less than JSON where many bytes are.
func Pack(x any) ([]byte, error) {
	parts, err := PackParts(x)
	return bytes.Join(parts, nil), err
}

// PackParts is Pack in parts that belong one behind the other. Those behind the first are the
// bytes in x, not copies.
func PackParts(x any) ([][]byte, error) {
	p, err := Plain(x)
	if err != nil {
		return nil, err
	}
	parts := [][]byte{nil}
	size := 0
	text, err := appendPlain(make([]byte, 4, 512), detach(p, func(b []byte) any {
		ref := fmt.Sprintf("%d:%d", size, len(b))
		parts = append(parts, b)
		size += len(b)
		return map[string]any{rawName: ref}
	}))
	if err != nil {
		return nil, err
	}
	binary.BigEndian.PutUint32(text, uint32(len(text)-4))
	parts[0] = text
	return parts, nil
}

// ReadAll is io.ReadAll for what is about as long as the last was: that costs no copies.
func ReadAll(r io.Reader, last int) ([]byte, error) {
	b := bytes.NewBuffer(make([]byte, 0, min(last, 8<<20)+bytes.MinRead))
	_, err := b.ReadFrom(r)
	return b.Bytes(), err
}

// detach replaces long bytes in a value that Plain has made.
func detach(x any, fn func([]byte) any) any {
	switch x := x.(type) {
	case []byte:
		if len(x) >= rawFrom {
			return fn(x)
		}
	case []any:
		for i := range x {
			x[i] = detach(x[i], fn)
		}
	case map[string]any:
		for k := range x {
			x[k] = detach(x[k], fn)
		}
	}
	return x
}

// Unpack reads a packed value into a plain one, which keeps b.
func Unpack(b []byte) (any, error) { return Limit(math.MaxInt).Unpack(b) }

// Unpack is that function, and ErrTooLarge for more values.
func (l Limit) Unpack(b []byte) (any, error) {
	if len(b) < 4 || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, fmt.Errorf("a packed value of %d bytes is cut short: %w", len(b), atoll.ErrInvalid)
	}
	n := 4 + binary.BigEndian.Uint32(b)
	x, err := l.Unmarshal(b[4:n])
	if err != nil {
		return nil, err
	}
	return (&tail{raw: b[n:]}).attach(x)
}

// tail is the bytes behind the JSON. It stands for no more than it has.
type tail struct {
	raw  []byte
	used uint64
}

// attach puts the bytes in their places.
func (t *tail) attach(x any) (_ any, err error) {
	switch x := x.(type) {
	case []any:
		for i := range x {
			if x[i], err = t.attach(x[i]); err != nil {
				return nil, err
			}
		}
	case map[string]any:
		if ref, ok := x[rawName].(string); ok && len(x) == 1 {
			var off, n uint64
			size := uint64(len(t.raw))
			if _, err := fmt.Sscanf(ref, "%d:%d", &off, &n); err != nil || off > size || n > size-max(off, t.used) {
				return nil, fmt.Errorf("bytes %.40q of %d, of which %d are used: %w", ref, size, t.used, atoll.ErrInvalid)
			}
			t.used += n
			return t.raw[off : off+n : off+n], nil
		}
		for k := range x {
			if x[k], err = t.attach(x[k]); err != nil {
				return nil, err
			}
		}
	}
	return x, nil
}
