package s3

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	library "github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// guarded is a gateway whose buckets, named after their owners alice and bob, share one file system.
// A key's ID is its user's name.
type guarded struct {
	Backend
	t                *testing.T
	gateway          *Gateway
	store            store
	rules            Rules
	revoked, demoted atomic.Bool
}

func newGuarded(t *testing.T) *guarded {
	g := &guarded{t: t, store: newStore(t)}
	g.gateway = New(Options{Backend: g, Memory: budget.NewShare(budget.HTTP, 64<<20), Log: slog.New(slog.DiscardHandler)})
	return g
}

func (g *guarded) Key(_ context.Context, id string) (*Key, error) {
	if g.revoked.Load() {
		return nil, atoll.ErrNotExist
	}
	return &Key{ID: id, Secret: "secret", User: id, Admin: id == "root" && !g.demoted.Load()}, nil
}

func (g *guarded) May(key *Key, owner string) bool { return key.Admin || key.User == owner }

func (g *guarded) Find(_ context.Context, name string) (Bucket, error) {
	if name != "alice" && name != "bob" {
		return Bucket{}, atoll.ErrNotExist
	}
	return Bucket{Name: name, Owner: name, Rules: &g.rules}, nil
}

func (g *guarded) Configure(_ context.Context, _ Bucket, change func(*Rules) error) error {
	return change(&g.rules)
}

func (g *guarded) Open(context.Context, *Key, Bucket, bool) (Handle, error) {
	return Handle{
		Files: g.store.Client, Leave: func(bool) {}, AllowVersions: func(context.Context) error { return nil },
		Delete: func(_ context.Context, check func() error) error { return check() },
	}, nil
}

// requestOf returns a request that user has signed, unless that is empty.
func requestOf(user, method, target, body string, headers ...string) *http.Request {
	r := httptest.NewRequest(method, "http://host"+target, strings.NewReader(body))
	r.Header.Set("Content-Length", fmt.Sprint(len(body)))
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	if user == "" {
		return r
	}
	r.Header.Set(headerPayload, unsignedPayload)
	return library.SignV4(*r, user, "secret", "", "region")
}

// want serves a request, and requires a status and a text in the answer.
func (g *guarded) want(status int, text string, r *http.Request) *httptest.ResponseRecorder {
	g.t.Helper()
	w := httptest.NewRecorder()
	if g.gateway.ServeHTTP(w, r); w.Code != status || !strings.Contains(w.Body.String(), text) {
		g.t.Errorf("%s %.80s: %d %.300s, want %d %s", r.Method, r.URL, w.Code, w.Body, status, text)
	}
	return w
}

func TestSignedHeadersAreDistinct(t *testing.T) {
	for names, want := range map[string]bool{"host": true, "a;a-b;host": true, "a;a;host": false, "A;a;host": false, "a;host;a": false} {
		a := authorization{time: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
		if got := a.fill("id/20260101/region/s3/aws4_request", names, "0"); got != want {
			t.Errorf("%s is accepted: %v", names, got)
		}
	}
}

// endingBody sets a flag when its last byte has been read.
type endingBody struct {
	io.ReadCloser
	left int64
	flag *atomic.Bool
}

func (b *endingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.left -= int64(n); b.left == 0 {
		b.flag.Store(true)
	}
	return n, err
}

const formPolicy = `{"expiration":"2999-01-01T00:00:00Z","conditions":[{"bucket":"alice"},{"key":"new"},
	["starts-with","$x-amz-algorithm",""],["starts-with","$x-amz-credential",""]]}`

// formOf returns alice's upload of a form. more alternates the names and values of other fields.
func formOf(t *testing.T, policy, content string, more ...string) *http.Request {
	c := credential{"alice", "20260101", "region"}
	policy = base64.StdEncoding.EncodeToString([]byte(policy))
	var body strings.Builder
	w := multipart.NewWriter(&body)
	for field := range slices.Chunk(append(more,
		"key", "new", "policy", policy, "x-amz-algorithm", signatureV4, "x-amz-credential", c.id+"/"+c.scope(),
		"x-amz-signature", hex.EncodeToString(mac(newSigner("secret", c, time.Time{}).key, policy)), "file", content,
	), 2) {
		no(t, w.WriteField(field[0], field[1]))
	}
	no(t, w.Close())
	return requestOf("", "POST", "/alice", body.String(), "Content-Type", w.FormDataContentType())
}

func TestFormPolicies(t *testing.T) {
	g := newGuarded(t)
	for _, name := range []string{"expiration", "conditions"} {
		g.want(400, "InvalidPolicyDocument", formOf(t, strings.Replace(formPolicy, name, strings.ToUpper(name), 1), "hi"))
	}
	g.want(403, "expired", formOf(t, strings.Replace(formPolicy, "2999", "1999", 1), "hi"))
	g.want(403, "no condition", formOf(t, formPolicy, "hi", "x-amz-meta-a", "b"))
	g.want(400, "BadDigest", formOf(t, formPolicy, "ho", "x-amz-checksum-crc32", "2JMqrA=="))
	g.want(404, "NoSuchKey", requestOf("alice", "GET", "/alice/new", ""))
	g.want(204, "", formOf(t, formPolicy, "hi", "x-amz-checksum-crc32", "2JMqrA=="))
}

func TestKeyEndsDuringTheBody(t *testing.T) {
	g, large := newGuarded(t), strings.Repeat(" ", 2*smallBuffer)
	g.want(200, "", requestOf("alice", "PUT", "/alice/old", "x"))
	_, id, _ := strings.Cut(g.want(200, "", requestOf("alice", "POST", "/alice/new?uploads", "")).Body.String(), "<UploadId>")
	upload := "/alice/new?uploadId=" + id[:uploadIDLength]
	for _, r := range []*http.Request{
		requestOf("alice", "PUT", "/alice/new", "small"),
		requestOf("alice", "PUT", "/alice/new", large),
		requestOf("alice", "PUT", upload+"&partNumber=1", large),
		requestOf("alice", "DELETE", "/alice/old", "ignored"),
		requestOf("alice", "POST", "/alice?delete", "<Delete><Object><Key>old</Key></Object>"+large[:smallBuffer]+"</Delete>"),
		requestOf("alice", "PUT", "/alice?policy", `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::alice/*"}}`),
		formOf(t, formPolicy, large),
	} {
		r.Body = &endingBody{r.Body, r.ContentLength, &g.revoked}
		g.want(403, "InvalidAccessKeyId", r)
		g.revoked.Store(false)
	}
	r := requestOf("root", "PUT", "/alice/new", large)
	r.Body = &endingBody{r.Body, r.ContentLength, &g.demoted}
	g.want(403, "no longer an administrator", r)
	g.want(200, "<NextPartNumberMarker>0<", requestOf("alice", "GET", upload, ""))
	if keys := g.store.listAll(t, listing{limit: maxPage}); !slices.Equal(keys, []string{"old"}) || g.rules.Policy != "" {
		t.Errorf("there are the keys %q and the policy %q", keys, g.rules.Policy)
	}
}

// stalledClient has its key revoked at the first write, which then waits for a deadline that has passed.
type stalledClient struct {
	http.ResponseWriter
	revoke func()
	once   sync.Once
	cut    chan struct{}
}

func (c *stalledClient) SetWriteDeadline(at time.Time) error {
	if time.Until(at) <= 0 {
		c.once.Do(func() { close(c.cut) })
	}
	return nil
}

func (c *stalledClient) Write(p []byte) (int, error) {
	c.revoke()
	select {
	case <-c.cut:
		return 0, os.ErrDeadlineExceeded
	case <-time.After(20 * time.Second):
		return len(p), nil
	}
}

func TestKeyEndsDuringADownload(t *testing.T) {
	g := newGuarded(t)
	g.want(200, "", requestOf("alice", "PUT", "/alice/k", "content"))
	var revoke func()
	g.gateway.grace = time.Millisecond
	g.gateway.Hold = func(_ *Key, b Bucket, check func(*Key, Bucket) error, end func(error)) func() {
		revoke = func() { end(check(nil, b)) }
		return func() {}
	}
	defer func() {
		if got := recover(); got != http.ErrAbortHandler {
			t.Errorf("the download was not cut off: %v", got)
		}
	}()
	g.gateway.ServeHTTP(&stalledClient{ResponseWriter: httptest.NewRecorder(), revoke: func() { revoke() }, cut: make(chan struct{})}, requestOf("alice", "GET", "/alice/k", ""))
}

func TestUnlistedContentKeepsABucket(t *testing.T) {
	g := newGuarded(t)
	remove := func(key string) {
		p, err := parseKey(key)
		no(t, err)
		no(t, g.store.remove(p, func(object) error { return nil }))
	}
	longest := strings.Repeat(strings.Repeat("d", 127)+"/", 8)
	no(t, g.store.putEmpty(t.Context(), longest[:maxKeyLength-1]+"f"))
	g.want(200, "df</Key>", requestOf("alice", "GET", "/alice", ""))
	remove(longest[:maxKeyLength-1] + "f")

	deep, err := parseKey(longest + "deeper/file")
	no(t, err)
	ino, err := g.store.temp(deep, condition{})
	no(t, err)
	_, err = g.store.publish(t.Context(), ino, deep, label{}, condition{})
	g.store.release(ino)
	no(t, err)
	if keys := g.store.listAll(t, listing{limit: maxPage}); len(keys) > 0 {
		t.Errorf("%d keys are listed below the longest", len(keys))
	}
	g.want(409, "BucketNotEmpty", requestOf("alice", "DELETE", "/alice", ""))
	remove(longest + "deeper/file")

	no(t, g.store.SetTrash(time.Hour))
	g.want(204, "", requestOf("alice", "DELETE", "/alice", ""))
	no(t, g.store.putEmpty(t.Context(), "k"))
	remove("k")
	g.want(409, fs.TrashDir, requestOf("alice", "DELETE", "/alice", ""))
}

func TestPolicyBounds(t *testing.T) {
	policy := func(repeats, prefixes int) []byte {
		list := `""`
		for i := 1; i < prefixes; i++ {
			list += fmt.Sprintf(`,"%d"`, i)
		}
		return fmt.Appendf(nil, `{"Statement":{"Effect":"Allow","Principal":"*","Action":[%s"s3:listbucket"],"Resource":[%s"arn:aws:s3:::b"],
			"Condition":{"StringEquals":{"s3:prefix":[%s]}}}}`, strings.Repeat(`"s3:ListBucket",`, repeats), strings.Repeat(`"arn:aws:s3:::b",`, repeats), list)
	}
	text := policy(30, 100)
	if n := testing.AllocsPerRun(1, func() {
		if grants, err := parsePolicy(text, "b"); err != nil || len(grants) != 100 {
			t.Errorf("%d grants, %v", len(grants), err)
		}
	}); n > 5000 {
		t.Errorf("repetitions multiply the work: %v allocations", n)
	}
	if _, err := parsePolicy(policy(0, maxGrants+1), "b"); err == nil {
		t.Error("too many prefixes are accepted")
	}
}

func TestPresignedChecksum(t *testing.T) {
	g := newGuarded(t)
	put := func(crc, body string) *http.Request {
		return library.PreSignV4(*requestOf("", "PUT", "/alice/k?x-amz-sdk-checksum-algorithm=CRC32&x-amz-checksum-crc32="+crc, body), "alice", "secret", "", "region", 600)
	}
	g.want(200, "", put("AAAAAA%3D%3D", "anything"))
	g.want(200, "", put("NhCmhg%3D%3D", "hello"))
	g.want(400, "BadDigest", put("NhCmhg%3D%3D", "other"))
}

func TestXMLBounds(t *testing.T) {
	g := newGuarded(t)
	batch := func(more string) *http.Request {
		return requestOf("alice", "POST", "/alice?delete", "<Delete><Object><Key>k</Key></Object>"+more+"</Delete>")
	}
	nested := func(n int) string { return strings.Repeat("<a>", n) + strings.Repeat("</a>", n) }
	g.want(501, "the element a in Delete", batch(nested(maxXMLDepth-1)))
	for _, more := range []string{nested(maxXMLDepth), strings.Repeat("<a/>", maxXMLNodes), "<a" + strings.Repeat(` b=""`, maxXMLToken/4) + "/>"} {
		g.want(400, "The XML exceeds", batch(more))
	}
	part := "<Part><PartNumber>1</PartNumber><ETag>" + emptyMD5 + "</ETag><ChecksumCRC32>AAAAAA==</ChecksumCRC32></Part>"
	g.want(404, "NoSuchUpload", requestOf("alice", "POST", "/alice/k?uploadId=none", "<Complete>"+strings.Repeat(part, maxParts)+"</Complete>"))
}

func TestAnonymousListingsTakeSpareMemory(t *testing.T) {
	g := newGuarded(t)
	g.rules.Public = []grant{{List: true}}
	g.want(200, "", requestOf("", "GET", "/alice", ""))
	others := g.gateway.Memory.Claim()
	defer others.Release()
	no(t, others.Wait(t.Context(), g.gateway.Memory.Limit()/2))
	g.want(503, "SlowDown", requestOf("", "GET", "/alice", ""))
	g.want(200, "", requestOf("", "GET", "/alice?max-keys=32", ""))
	g.want(200, "", requestOf("alice", "GET", "/alice", ""))
}

func TestTagsAreNotPublic(t *testing.T) {
	g := newGuarded(t)
	g.rules.Public = []grant{{}}
	g.want(200, "", requestOf("alice", "PUT", "/alice/k", "x", "X-Amz-Tagging", "a=b"))
	for user, want := range map[string]string{"alice": "1", "bob": "0"} {
		g.want(200, "", requestOf(user, "PUT", "/"+user+"/copy", "", headerCopySource, "alice/k"))
		for _, target := range []string{"/alice/k", "/" + user + "/copy"} {
			if got := cmp.Or(g.want(200, "", requestOf(user, "GET", target, "")).Header().Get("X-Amz-Tagging-Count"), "0"); got != want {
				t.Errorf("%s sees %s tags of %s", user, got, target)
			}
		}
	}
}

func TestPublicListingTellsOnlyWhatIsMissing(t *testing.T) {
	g := newGuarded(t)
	g.rules.Public = []grant{{Prefix: "listed/", List: true}}
	g.want(200, "", requestOf("alice", "PUT", "/alice/listed/k", "x"))
	for _, user := range []string{"", "bob"} {
		for _, method := range []string{"GET", "HEAD"} {
			g.want(404, "", requestOf(user, method, "/alice/listed/missing", ""))
			g.want(403, "", requestOf(user, method, "/alice/missing", ""))
			g.want(403, "", requestOf(user, method, "/alice/listed/k", ""))
			g.want(403, "", requestOf(user, method, "/alice/listed/k", "", "If-None-Match", "*"))
		}
		for _, target := range []string{"/alice/listed/k", "/alice/listed/missing"} {
			g.want(403, "AccessDenied", requestOf(user, "GET", target+"?attributes", ""))
			g.want(403, "AccessDenied", requestOf(user, "DELETE", target, ""))
		}
	}
	g.want(403, "AccessDenied", requestOf("bob", "PUT", "/bob/copy", "", headerCopySource, "alice/listed/k"))
}

func TestStrangersCannotTellWhichBucketsExist(t *testing.T) {
	g := newGuarded(t)
	g.rules.CORS = []corsRule{{Origins: []string{"https://a.test"}, Methods: []string{"GET"}}}
	for _, bucket := range []string{"/alice", "/missing"} {
		g.want(400, "BadRequest", requestOf("", "OPTIONS", bucket, ""))
		for _, method := range []string{"OPTIONS", "GET"} {
			r := requestOf("", method, bucket, "", "Origin", "https://b.test", "Access-Control-Request-Method", "GET")
			if vary := g.want(403, "AccessDenied", r).Header().Get("Vary"); vary != "" {
				t.Errorf("%s %s has Vary: %s", method, bucket, vary)
			}
		}
	}
}
