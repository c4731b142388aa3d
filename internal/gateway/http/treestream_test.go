package http

import (
	"bytes"
	"errors"
	nethttp "net/http"
	"os"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// recodeTree decodes a stream and encodes it again.
func recodeTree(stream []byte) ([]byte, error) {
	r, err := newTreeReader(bytes.NewReader(stream))
	if err != nil {
		return nil, err
	}
	r.buf = make([]byte, 16)
	var out bytes.Buffer
	err = (&treeWriter{w: &out, from: r, sent: map[uint64]bool{}}).node(&r.root)
	return out.Bytes(), err
}

func TestTreeStreamGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/v2.tree")
	no(t, err)
	if got, err := recodeTree(golden); err != nil || !bytes.Equal(got, golden) {
		t.Errorf("recoded as %x, %v", got, err)
	}
	for n := range golden {
		if _, err := recodeTree(golden[:n]); !errors.Is(err, atoll.ErrUnreachable) {
			t.Errorf("a stream that ends after %d bytes: %v", n, err)
		}
	}
}

func FuzzTreeStream(f *testing.F) {
	golden, err := os.ReadFile("testdata/v2.tree")
	no(f, err)
	f.Add(golden)
	f.Fuzz(func(t *testing.T, stream []byte) {
		once, err := recodeTree(stream)
		if err != nil {
			return
		}
		if twice, err := recodeTree(once); err != nil || !bytes.Equal(once, twice) {
			t.Errorf("%x was recoded as %x, %v", once, twice, err)
		}
	})
}

func TestMoveKeepsChangedSource(t *testing.T) {
	c, _ := serve(t)
	ctx, tree, dir := t.Context(), files.At(c.Do, "now"), files.Address("now", "dir")
	no(t, tree.Put(ctx, "dir/sub/f", strings.NewReader("old"), 3, files.Attrs{}))
	resp, err := c.Do(ctx, "GET", dir+"?stat&move", nethttp.Header{headerTree: {treeRequest}}, nil, 0)
	no(t, err)
	no(t, resp.Body.Close())
	no(t, tree.WritePiece(ctx, "dir/sub/f", []byte("new"), 0))
	if _, err := c.Do(ctx, "DELETE", dir, nethttp.Header{headerTreeSum: resp.Header[headerTreeSum]}, nil, 0); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("removing a source that has changed: %v", err)
	}
	_, err = tree.Stat(ctx, "dir/sub/f")
	no(t, err)
}
