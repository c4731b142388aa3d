package s3

import (
	"context"
	"crypto/md5"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// pausingWriter waits after each flush, until resume is closed.
type pausingWriter struct {
	http.ResponseWriter
	resume <-chan struct{}
}

func (w pausingWriter) FlushError() error {
	err := http.NewResponseController(w.ResponseWriter).Flush()
	<-w.resume
	return err
}

// elsewhere is the backend of a gateway whose buckets have another primary.
type elsewhere struct {
	Backend
	primary *httptest.Server
}

func (e elsewhere) Open(context.Context, *Key, Bucket, bool) (Handle, error) {
	return Handle{Primary: e, Leave: func(bool) {}}, nil
}

func (e elsewhere) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host = "http", e.primary.Listener.Addr().String()
	return e.primary.Client().Transport.RoundTrip(r)
}

// stall sends a request through another gateway to a primary that has been silent for too long. It calls meanwhile when
// the client has white space and the primary is paused, and returns the rest of the answer and the version that it names.
func (g *guarded) stall(r *http.Request, meanwhile func(version string)) (body, version string) {
	t := g.t
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	paused, resume := context.WithCancel(ctx)
	primary := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := g.gateway.newRequest(pausingWriter{w, paused.Done()}, r, true)
		q.spoke = q.spoke.Add(-stallAfter)
		q.serve()
	}))
	defer primary.Close()
	options := g.gateway.Options
	options.Backend = elsewhere{g, primary}
	entry := httptest.NewServer(New(options))
	defer entry.Close()
	defer resume()

	r = r.WithContext(ctx)
	r.URL.Host, r.RequestURI = entry.Listener.Addr().String(), ""
	if r.ContentLength == 0 {
		r.Body = http.NoBody // The client would leave out Content-Length, which is signed.
	}
	resp, err := entry.Client().Do(r)
	no(t, err)
	defer resp.Body.Close()
	const want = xml.Header + " "
	head := make([]byte, len(want))
	if _, err := io.ReadFull(resp.Body, head); err != nil || resp.StatusCode != http.StatusOK || string(head) != want {
		t.Fatalf("the answer begins with status %d and %q: %v", resp.StatusCode, head, err)
	}
	meanwhile(resp.Header.Get(headerVersion))
	resume()
	rest, err := io.ReadAll(resp.Body)
	no(t, err)
	return string(rest), resp.Header.Get(headerVersion)
}

func TestStalledCompletionKeepsItsClient(t *testing.T) {
	tiertest.Extended(t)
	for name, c := range map[string]struct{ rival, root, code, content string }{
		"success":      {root: "CompleteMultipartUploadResult", content: "part"},
		"late failure": {rival: "rival", root: "Error", code: "PreconditionFailed", content: "rival"},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGuarded(t)
			_, id, _ := strings.Cut(g.want(200, "", requestOf("alice", "POST", "/alice/k?uploads", "")).Body.String(), "<UploadId>")
			upload := "/alice/k?uploadId=" + id[:uploadIDLength]
			g.want(200, "", requestOf("alice", "PUT", upload+"&partNumber=1", "part"))
			parts := "<Complete><Part><PartNumber>1</PartNumber><ETag>" + fmt.Sprintf("%x", md5.Sum([]byte("part"))) + "</ETag></Part></Complete>"
			rest, _ := g.stall(requestOf("alice", "POST", upload, parts, "If-None-Match", "*"), func(string) {
				g.want(404, "NoSuchKey", requestOf("alice", "GET", "/alice/k", ""))
				if c.rival != "" {
					g.want(200, "", requestOf("alice", "PUT", "/alice/k", c.rival))
				}
			})
			var answer struct {
				XMLName xml.Name
				Code    string
			}
			err := xml.Unmarshal([]byte(rest), &answer)
			if err != nil || answer.XMLName.Local != c.root || answer.Code != c.code || strings.Contains(rest, xml.Header) {
				t.Errorf("the answer goes on with %q: %v", rest, err)
			}
			g.want(200, c.content, requestOf("alice", "GET", "/alice/k", ""))
		})
	}
}

func TestStalledAnswerNamesItsVersion(t *testing.T) {
	tiertest.Standard(t)
	g := newVersioned(t)
	g.change(200, "PUT", "source", "data")
	no(t, g.store.putEmpty(t.Context(), "copy")) // A mount's file becomes a version in the same change.
	_, id := g.stall(requestOf("alice", "PUT", "/alice/copy", "", headerCopySource, "alice/source"), func(string) {})
	if got := g.versions("prefix=copy"); !slices.Equal(got, []string{"copy " + id + "*", "copy null"}) {
		t.Errorf("the answer names %q, and the versions are %q", id, got)
	}
	g.want(200, "data", requestOf("alice", "GET", "/alice/copy?versionId="+id, ""))

	_, upload, _ := strings.Cut(g.want(200, "", requestOf("alice", "POST", "/alice/k?uploads", "")).Body.String(), "<UploadId>")
	upload = "/alice/k?uploadId=" + upload[:uploadIDLength]
	if _, id := g.stall(requestOf("alice", "PUT", upload+"&partNumber=1", "", headerCopySource, "alice/source"), func(string) {}); id != "" {
		t.Errorf("a part has the version %s", id)
	}
	parts := fmt.Sprintf("<Complete><Part><PartNumber>1</PartNumber><ETag>%x</ETag></Part></Complete>", md5.Sum([]byte("data")))
	rest, _ := g.stall(requestOf("alice", "POST", upload, parts), func(planned string) {
		for rival := ""; rival < planned; { // IDs are partly random.
			rival = g.change(200, "PUT", "k", "rival")
		}
	})
	if !strings.Contains(rest, "<Code>SlowDown<") {
		t.Errorf("the overtaken completion ends with %s", rest)
	}
	g.want(200, "rival", requestOf("alice", "GET", "/alice/k", ""))
	_, id = g.stall(requestOf("alice", "POST", upload, parts), func(string) {})
	g.want(200, "data", requestOf("alice", "GET", "/alice/k", ""))
	g.want(200, "data", requestOf("alice", "GET", "/alice/k?versionId="+id, ""))
}
