package s3

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestExpiryDoubtsTheClock(t *testing.T) {
	s := newStore(t)
	g := New(Options{Backend: &oneBucket{store: s, rules: Rules{Lifecycle: []lifecycleRule{{ID: "all", Status: "Enabled", Expiration: &expiration{Days: new(1)}}}}}})
	no(t, s.putEmpty(t.Context(), "k"))
	_, err := s.putDir(uploadPath("u"), label{upload: "k"}, condition{})
	no(t, err)
	const ahead = 1000 * day
	for _, readings := range [][]time.Duration{{ahead, ahead + time.Minute}, {0, ahead}, {ahead, ahead + clockProbation, 0}} {
		var clock Clock
		for _, after := range readings {
			clock.Read(time.Now().Add(after))
		}
		_, err := g.Expire(t.Context(), "", clock)
		no(t, err)
		uploads, err := s.firstUploads(listing{limit: maxPage}, "")
		no(t, err)
		if objects := s.listAll(t, listing{limit: maxPage}); len(objects) != 1 || len(uploads) != 1 {
			t.Fatalf("after the readings %v there are %q and %v", readings, objects, uploads)
		}
	}
}

// lastRequest is a primary that accepts everything.
type lastRequest struct{ *http.Request }

func (l *lastRequest) RoundTrip(r *http.Request) (*http.Response, error) {
	l.Request = r
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// A request with Expect counts as not begun while its body is unread, and a copy never reads one.
func TestEmptyChunkedBodyIsForwardedWhole(t *testing.T) {
	r, primary := httptest.NewRequest("PUT", "/bucket/copy", strings.NewReader("")), &lastRequest{}
	r.ContentLength = -1
	q := &request{w: httptest.NewRecorder(), r: r, ctx: t.Context(), handle: Handle{Primary: primary}}
	q.body.init(q.w, r)
	no(t, q.forward())
	if expect := primary.Header.Get("Expect"); expect != "" || primary.ContentLength != 0 {
		t.Errorf("forwarded with Expect %q and the length %d", expect, primary.ContentLength)
	}
}
