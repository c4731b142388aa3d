package http

import (
	"context"
	"errors"
	"io"
	nethttp "net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A name that is there is no pattern, and a request that fails is no reason to find less.
func TestGlob(t *testing.T) {
	c, _ := serve(t)
	ctx, tree := t.Context(), files.At(c.Do, "now")
	for _, p := range []string{"a[1].txt", "a1.txt", "a2.txt", "b[", "d[1]/x", "d1/x", "d2/x", "d2/y", "d3"} {
		no(t, tree.Put(ctx, p, strings.NewReader("x"), 1, files.Attrs{}))
	}
	for pattern, want := range map[string]string{
		"a[1].txt": "a[1].txt", "a[2].txt": "a2.txt", "b[": "b[", "d[1]/*": "d[1]/x", "d?/*": "d1/x d2/x d2/y", "*/y": "d2/y",
	} {
		if got, err := tree.Glob(ctx, pattern); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s fits %q, %v; want %s", pattern, got, err, want)
		}
	}
	for pattern, want := range map[string]error{"c[": atoll.ErrInvalid, "*/z": atoll.ErrNotExist, "d3/*": atoll.ErrNotExist} {
		if got, err := tree.Glob(ctx, pattern); !errors.Is(err, want) {
			t.Errorf("%s fits %q, %v; want %v", pattern, got, err, want)
		}
	}
	for pattern, failing := range map[string]string{"d?/*": "d2?list", "d?/x": "d2/x?stat"} {
		do := func(ctx context.Context, method, address string, h nethttp.Header, body io.Reader, size int64) (*nethttp.Response, error) {
			if strings.HasSuffix(address, failing) {
				return &nethttp.Response{Body: io.NopCloser(strings.NewReader("{"))}, nil
			}
			return c.Do(ctx, method, address, h, body, size)
		}
		if got, err := files.At(do, "now").Glob(ctx, pattern); !errors.Is(err, atoll.ErrUnreachable) {
			t.Errorf("with %s cut off %s fits %q, %v", failing, pattern, got, err)
		}
	}
}
