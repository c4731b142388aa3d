package s3_test

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

const region = "us-east-1"

var noError = clienttest.NoError

var httpClient = &http.Client{Transport: newTransport()}

// newTransport is http.DefaultTransport on the test's network.
func newTransport() *http.Transport {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DialContext = virtualtest.DialContext
	return transport
}

// cluster has a server with all disks, and a gateway. Alice's client uses the gateway.
type cluster struct {
	primary, gateway *server.Server
	root             *api.Client
	alice            client
}

func startCluster(t *testing.T, flags ...string) *cluster { return startWithDisks(t, 1, flags...) }

func startWithDisks(t *testing.T, n int, flags ...string) *cluster {
	var disks []string
	for range n {
		disks = append(disks, "--disk", clienttest.Dir(t))
	}
	flags = append(flags, "--s3", "127.0.0.1:0", "--s3-domain", "s3.test", "--redis", "none")
	c := &cluster{primary: servertest.New(t, append(disks, flags...)...)}
	c.gateway, c.root = servertest.Join(t, c.primary, flags...), clienttest.API(t, c.primary)
	for _, user := range []*atollv1.CreateUserRequest{{Name: "alice", Password: "a"}, {Name: "bob"}} {
		clienttest.Succeeds(t)(c.root.Users.CreateUser(t.Context(), user))
	}
	c.alice = c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
	return c
}

func (c *cluster) newKey(t *testing.T, r *atollv1.CreateAccessKeyRequest) client {
	key, err := c.root.S3.CreateAccessKey(t.Context(), r)
	noError(t, err)
	return client{t: t, addr: c.gateway.S3Addr(), id: key.Key.Id, secret: key.Secret}
}

// bucket creates a bucket that is open at the first server, and returns Alice's client for it at the other.
func (c *cluster) bucket(t *testing.T, name string) client {
	b := c.alice
	b.t, b.bucket = t, name
	b.want(200, "PUT", "", "")
	b.at(c.primary).want(200, "GET", "", "")
	return b
}

// files opens a bucket as a mount would.
func (c *cluster) files(t *testing.T, name string) (files *fs.Client, leave func()) {
	engine, release := clienttest.OpenEngine(t, c.primary, catalog.KindFS, name)
	files = engine.(*fs.FS).Attach(fs.ClientOptions{})
	return files, func() {
		files.Close()
		release()
	}
}

// client sends single requests, signed by another project's library. Without an id it is anonymous.
type client struct {
	t                        *testing.T
	addr, id, secret, bucket string
}

func (c client) at(s *server.Server) client { c.addr = s.S3Addr(); return c }
func (c client) in(bucket string) client    { c.bucket = bucket; return c }
func (c client) as(other client) client     { c.id, c.secret = other.id, other.secret; return c }

type response struct {
	status int
	header http.Header
	body   string
}

// field returns the text of the first element with a name.
func (r response) field(name string) string {
	if m := regexp.MustCompile("<" + name + ">([^<]*)<").FindStringSubmatch(r.body); m != nil {
		return strings.ReplaceAll(m[1], "&#34;", `"`)
	}
	return ""
}

// request builds an unsigned request for KEY or KEY?QUERY. header alternates names and values.
func (c client) request(method, target, body string, header ...string) *http.Request {
	key, query, _ := strings.Cut(target, "?")
	r, err := http.NewRequestWithContext(context.Background(), method, "http://"+c.addr+"/"+c.bucket+"/"+s3utils.EncodePath(key)+"?"+query, strings.NewReader(body))
	noError(c.t, err)
	if c.id != "" {
		r.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(body))))
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return r
}

func (c client) sign(r *http.Request) *http.Request {
	return signer.SignV4(*r, c.id, c.secret, "", region)
}

func send(r *http.Request) (response, error) {
	resp, err := httpClient.Do(r)
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return response{resp.StatusCode, resp.Header, string(text)}, err
}

func (c client) do(method, target, body string, header ...string) (response, error) {
	return send(c.sign(c.request(method, target, body, header...)))
}

// expect sends a request that must get a status, or an error's code.
func (c client) expect(want any, r *http.Request) response {
	c.t.Helper()
	got, err := send(r)
	if err != nil || want != got.status && want != got.field("Code") {
		c.t.Fatalf("%s %.200s: status %d, %v, want %v: %.400s", r.Method, r.URL, got.status, err, want, got.body)
	}
	return got
}

func (c client) want(want any, method, target, body string, header ...string) response {
	c.t.Helper()
	return c.expect(want, c.sign(c.request(method, target, body, header...)))
}

func (c client) wantContent(key, content string) response {
	c.t.Helper()
	got := c.want(200, "GET", key, "")
	if got.body != content {
		c.t.Fatalf("%s has %d bytes %.40q, want %d bytes %.40q", key, len(got.body), got.body, len(content), content)
	}
	return got
}

// list pages through a listing, and returns each page's keys and then its prefixes, separated by "|".
func (c client) list(query string) string {
	c.t.Helper()
	var all []string
	for token := ""; ; {
		var page struct {
			Keys     []string `xml:"Contents>Key"`
			Prefixes []string `xml:"CommonPrefixes>Prefix"`
			Next     string   `xml:"NextContinuationToken"`
		}
		noError(c.t, xml.Unmarshal([]byte(c.want(200, "GET", "?list-type=2&continuation-token="+url.QueryEscape(token)+"&"+query, "").body), &page))
		if all, token = append(append(all, page.Keys...), page.Prefixes...), page.Next; token == "" {
			return strings.Join(all, "|")
		}
	}
}

func (c client) wantList(query, want string) {
	c.t.Helper()
	if got := c.list(query); got != want {
		c.t.Fatalf("the listing %q is %q, want %q", query, got, want)
	}
}

func etagOf(content string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(content))) }

func wantEqual[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s is %v, want %v", what, got, want)
	}
}
