package s3_test

import (
	"bytes"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/signer"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func (c *cluster) limitedKeys(t *testing.T, b client) {
	b.want(200, "PUT", "in/a", "inside")
	b.want(200, "PUT", "out", "outside")
	key := func(r *atollv1.CreateAccessKeyRequest) client { return b.as(c.newKey(t, r)) }

	reader := key(&atollv1.CreateAccessKeyRequest{User: "alice", ReadOnly: true})
	reader.wantContent("out", "outside")
	for _, request := range [][2]string{{"PUT", "out"}, {"DELETE", "out"}, {"POST", "?delete"}, {"POST", "k?uploads"}, {"DELETE", "out?tagging"}, {"DELETE", "?cors"}, {"DELETE", ""}, {"PUT", ""}} {
		reader.want("AccessDenied", request[0], request[1], "")
	}

	inside := key(&atollv1.CreateAccessKeyRequest{User: "alice", Bucket: b.bucket, Prefix: "in/"})
	inside.want(200, "PUT", "in/b", "")
	inside.wantList("prefix=in/", "in/a|in/b")
	for _, request := range [][2]string{{"GET", "out"}, {"PUT", "inn"}, {"GET", "?prefix=in"}, {"GET", "?uploads"}, {"GET", "?versions"}, {"PUT", "?policy"}, {"DELETE", ""}} {
		inside.want("AccessDenied", request[0], request[1], "")
	}
	inside.want("NoSuchKey", "GET", "in/../out", "")
	inside.want("AccessDenied", "PUT", "in/c", "", "X-Amz-Copy-Source", b.bucket+"/out")
	inside.want("AccessDenied", "POST", "?delete", "<Delete><Object><Key>out</Key></Object></Delete>")
	inside.in("another").want("AccessDenied", "PUT", "", "")
	beside := c.bucket(t, "limited-keys-beside")
	beside.want(200, "PUT", "in/a", "beside")
	beside.as(inside).want("AccessDenied", "GET", "in/a", "")
	inside.want("AccessDenied", "PUT", "in/c", "", "X-Amz-Copy-Source", beside.bucket+"/in/a")

	bob := key(&atollv1.CreateAccessKeyRequest{User: "bob"})
	bob.want("AccessDenied", "GET", "out", "")
	bob.want("BucketAlreadyExists", "PUT", "", "")
	bob.in("bobs").want(200, "PUT", "", "")
	bob.in("bobs").want("AccessDenied", "PUT", "k", "", "X-Amz-Copy-Source", b.bucket+"/out")
	b.as(client{}).want("AccessDenied", "GET", "out", "", "Atoll-S3-Key", b.id)
	b.wantContent("out", "outside")

	key(&atollv1.CreateAccessKeyRequest{User: "alice", Life: durationpb.New(time.Nanosecond)}).want("InvalidAccessKeyId", "GET", "", "")
	reader.want(200, "GET", "", "")
	clienttest.Succeeds(t)(c.root.S3.RevokeAccessKey(t.Context(), &atollv1.RevokeAccessKeyRequest{Id: reader.id}))
	reader.want("InvalidAccessKeyId", "GET", "?location", "")

	clienttest.Succeeds(t)(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "leaver", Admin: true}))
	leaver := key(&atollv1.CreateAccessKeyRequest{User: "leaver"})
	leaver.wantContent("out", "outside")
	clienttest.Succeeds(t)(c.root.Users.DeleteUser(t.Context(), &atollv1.DeleteUserRequest{Name: "leaver"}))
	leaver.want("InvalidAccessKeyId", "GET", "out", "")
}

func (c *cluster) signatures(t *testing.T, b client) {
	b.as(client{id: b.id, secret: "wrong"}).want("SignatureDoesNotMatch", "PUT", "k", "")
	presign := func(method, target, body string, seconds int64) *http.Request {
		return signer.PreSignV4(*b.as(client{}).request(method, target, body), b.id, b.secret, "", region, seconds)
	}
	b.expect(200, presign("PUT", "k?x-amz-meta-in=query", "presigned", 60))
	got := b.expect(200, presign("GET", "k?response-content-type=a%2Fb", "", 60))
	wantEqual(t, "the answer", got.body+" "+got.header.Get("X-Amz-Meta-In")+" "+got.header.Get("Content-Type"), "presigned query a/b")
	b.expect("AccessDenied", presign("GET", "k", "", 0))
	b.expect("InvalidArgument", presign("PUT", "unreadable?x-amz-meta-a=%01", "", 60))
	for want, change := range map[string]func(*http.Request){
		"SignatureDoesNotMatch": func(r *http.Request) { r.URL.Path += "2" },
		"AccessDenied":          func(r *http.Request) { r.Header.Set("X-Amz-Copy-Source", b.bucket+"/k") },
	} {
		r := presign("PUT", "other", "", 60)
		change(r)
		b.expect(want, r)
	}
	b.wantList("", "k")
}

func (c *cluster) forms(t *testing.T, b client) {
	policy := minio.NewPostPolicy()
	for _, err := range []error{
		policy.SetBucket(b.bucket), policy.SetKeyStartsWith("up/"), policy.SetExpires(time.Now().Add(time.Hour)), policy.SetContentLengthRange(2, 100_000),
		policy.SetUserMetadata("by", "form"),
	} {
		noError(t, err)
	}
	address, fields, err := b.library(c, false).PresignedPostPolicy(t.Context(), policy)
	noError(t, err)
	post := func(want any, content string, more ...string) {
		t.Helper()
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		fields["key"] = "up/${filename}"
		for name, value := range fields {
			if len(more) == 0 || name != more[0] {
				noError(t, form.WriteField(name, value))
			}
		}
		if len(more) > 0 {
			noError(t, form.WriteField(more[0], more[1]))
		}
		file, err := form.CreateFormFile("file", "photo")
		noError(t, err)
		clienttest.Succeeds(t)(io.WriteString(file, content))
		noError(t, form.Close())
		r, err := http.NewRequest("POST", address.String(), &body)
		noError(t, err)
		r.Header.Set("Content-Type", form.FormDataContentType())
		b.expect(want, r)
	}
	content := strings.Repeat("x", 100_000)
	post("EntityTooLarge", content+"x")
	post("EntityTooSmall", "x")
	post("AccessDenied", "xx", "key", "down/photo")
	post("AccessDenied", "xx", "Content-Type", "text/html")
	post("SignatureDoesNotMatch", "xx", "x-amz-signature", "00")
	post("AccessDenied", "xx", "policy", "")
	b.wantList("", "")
	post(204, content)
	wantEqual(t, "the metadata", b.wantContent("up/photo", content).header.Get("X-Amz-Meta-By"), "form")
}

func publicPolicy(resource string) string {
	return `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::` + resource + `"}]}`
}

func (c *cluster) public(t *testing.T, b client) {
	anyone := b.as(client{})
	b.want(200, "PUT", "www/page", "<script>", "Content-Type", "text/html")
	b.want(200, "PUT", "secret", "")
	clienttest.CreateVersion(t, c.root, "v", b.bucket)
	anyone.want("AccessDenied", "GET", "www/page", "")
	b.want(204, "PUT", "?policy", publicPolicy(b.bucket+"/www/*"))
	b.want(200, "PUT", "?cors", `<CORSConfiguration><CORSRule><AllowedOrigin>https://*.test</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`)
	h := anyone.want(200, "GET", "www/page?v=2", "", "Origin", "https://a.test").header
	wantEqual(t, "the sandbox and the origin", h.Get("Content-Security-Policy")+" "+h.Get("Access-Control-Allow-Origin"), "sandbox https://a.test")
	wantEqual(t, "the guessing of types", h.Get("X-Content-Type-Options"), "nosniff")
	anyone.want(200, "OPTIONS", "x", "", "Origin", "https://a.test", "Access-Control-Request-Method", "GET")
	anyone.want(403, "OPTIONS", "x", "", "Origin", "https://a.test", "Access-Control-Request-Method", "PUT")
	for _, request := range [][2]string{{"GET", "secret"}, {"GET", "?prefix=www/"}, {"PUT", "www/page"}, {"GET", "www/page?tagging"}, {"GET", "?policy"}} {
		anyone.want("AccessDenied", request[0], request[1], "")
	}
	anyone.in(b.bucket+"--at--v").want("AccessDenied", "GET", "www/page", "")
	anyone.in("no-such-bucket").want("AccessDenied", "GET", "", "")
	anyone.want(200, "HEAD", "", "")
	b.at(c.primary).want(204, "DELETE", "?policy", "")
	anyone.want(403, "HEAD", "", "")
}

func (c *cluster) unimplemented(t *testing.T, b client) {
	b.want(200, "PUT", "k", "kept")
	for _, target := range []string{"k?restore", "k?future=1", "k?partNumber=1", "?replication", "?encryption"} {
		b.want("NotImplemented", "PUT", target, "x")
		b.want("NotImplemented", "DELETE", target, "")
	}
	b.want("InvalidArgument", "PUT", "k?versionId=3", "x")
	wantNote(t, b.want("InvalidRequest", "PUT", "k", "x", "X-Amz-Server-Side-Encryption", "AES256").body, "atoll encryption encrypt")
	for _, header := range []string{"X-Amz-Object-Lock-Future", "X-Amz-Server-Side-Encryption", "X-Amz-Acl", "X-Amz-Write-Offset-Bytes", "X-Amz-Checksum-Future"} {
		b.want("NotImplemented", "PUT", "k", "x", header, "4")
	}
	b.want("NotImplemented", "GET", "k?torrent", "")
	b.want("NotImplemented", "PUT", "?lifecycle", `<L><Rule><Status>Enabled</Status><Filter><Future/></Filter><Expiration><Days>1</Days></Expiration></Rule></L>`)
	b.want("NotImplemented", "PUT", "?policy", strings.Replace(publicPolicy(b.bucket+"/*"), "Allow", "Deny", 1))
	b.wantContent("k", "kept")
}

func (c *cluster) reads(t *testing.T, b client) {
	b.want(200, "PUT", "k", "0123456789", "X-Amz-Tagging", "a=1&b=2")
	for header, want := range map[string]string{"2-3": "23", "8-": "89", "-3": "789", "7-99": "789"} {
		wantEqual(t, "the range "+header, b.want(206, "GET", "k", "", "Range", "bytes="+header).body, want)
	}
	b.want("InvalidRange", "GET", "k", "", "Range", "bytes=10-")
	b.want(304, "GET", "k", "", "If-None-Match", etagOf("0123456789"))
	b.want(412, "GET", "k", "", "If-Match", etagOf(""))
	head := b.want(200, "HEAD", "k", "").header
	wantEqual(t, "the length and the tags", head.Get("Content-Length")+" "+head.Get("X-Amz-Tagging-Count"), "10 2")
	b.want(304, "HEAD", "k", "", "If-Modified-Since", head.Get("Last-Modified"))
	b.want(200, "PUT", "k?tagging", "<Tagging><TagSet><Tag><Key>c</Key><Value>3</Value></Tag></TagSet></Tagging>")
	wantEqual(t, "the tag", b.want(200, "GET", "k?tagging", "").field("Value"), "3")
	wantEqual(t, "the ETag after tagging", b.want(200, "HEAD", "k", "").header.Get("Etag"), etagOf("0123456789"))
	if metrics := clienttest.Get(t, c.gateway, "/metrics"); !strings.Contains(metrics, `atoll_s3_requests_total{op="GetObject",status="416"}`) {
		t.Error("the refused range is not in the metrics")
	}
}

// The limit on metadata counts bytes, so it allows more headers than Go's server does by default.
func (c *cluster) manyHeaders(t *testing.T, b client) {
	var headers []string
	for i := range int64(http.DefaultMaxHeaderValueCount + 1) {
		headers = append(headers, "X-Amz-Meta-"+strconv.FormatInt(i, 36), "")
	}
	b.want(200, "PUT", "k", "content", headers...)
	got := b.wantContent("k", "content").header
	for pair := range slices.Chunk(headers, 2) {
		if len(got.Values(pair[0])) != 1 {
			t.Fatalf("the object lacks %s", pair[0])
		}
	}
}

func (c *cluster) copies(t *testing.T, b client) {
	content := strings.Repeat("0123456789", 30_000)
	b.want(200, "PUT", "k", content, "X-Amz-Meta-A", "1", "X-Amz-Tagging", "t=1")
	beside, elsewhere := c.bucket(t, "copies-beside"), b.in("copies-elsewhere")
	elsewhere.want(200, "PUT", "", "")
	elsewhere.want(200, "GET", "", "") // The gateway becomes this one's primary.
	for _, to := range []client{b, beside, elsewhere} {
		const from = "X-Amz-Copy-Source"
		wantEqual(t, "the ETag", to.want(200, "PUT", "copy", "", from, b.bucket+"/k").field("ETag"), etagOf(content))
		h := to.wantContent("copy", content).header
		wantEqual(t, "metadata and tags", h.Get("X-Amz-Meta-A")+h.Get("X-Amz-Tagging-Count"), "11")
		to.want("NoSuchKey", "PUT", "copy", "", from, b.bucket+"/none")
		to.want(412, "PUT", "copy", "", from, b.bucket+"/k", from+"-If-Match", etagOf(""))
		part := "p?partNumber=1&uploadId=" + to.createUpload("p")
		wantEqual(t, "the part's ETag", to.want(200, "PUT", part, "", from, b.bucket+"/k", from+"-Range", "bytes=3-5").field("ETag"), etagOf("345"))
		to.want("InvalidRange", "PUT", part, "", from, b.bucket+"/k", from+"-Range", "bytes=3-300000")
	}
}

func (c *cluster) versions(t *testing.T, b client) {
	b.want(200, "PUT", "d/k", "old")
	clienttest.CreateVersion(t, c.root, "monday", b.bucket)
	b.want(200, "PUT", "d/k", "new")
	monday := b.in(b.bucket + "--at--monday")
	wantEqual(t, "the version's ETag", monday.wantContent("d/k", "old").header.Get("Etag"), etagOf("old"))
	monday.wantList("", "d/k")
	monday.want("AccessDenied", "PUT", "d/k", "")
	monday.want("AccessDenied", "DELETE", "", "")
	b.in(b.bucket+"--at--never").want(404, "HEAD", "", "")
	clienttest.Succeeds(t)(c.root.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: b.bucket + "@monday", Name: "versions-clone"}))
	b.in("versions-clone").wantContent("d/k", "old")
	b.wantContent("d/k", "new")
	clienttest.Succeeds(t)(c.root.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: b.bucket + "@monday"}))
	b.wantContent("d/k", "old")
}

func (c *cluster) expiry(t *testing.T, b client) {
	b.want(200, "PUT", "logs/a", "", "X-Amz-Tagging", "old=yes")
	b.want(200, "PUT", "logs/b", "")
	b.want(200, "PUT", "other", "", "X-Amz-Tagging", "old=yes")
	b.want(200, "PUT", "?lifecycle", `<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>
		<Filter><And><Prefix>logs/</Prefix><Tag><Key>old</Key><Value>yes</Value></Tag></And></Filter></Rule></LifecycleConfiguration>`)
	clienttest.Eventually(t, "the object expires", func() bool { return b.list("") == "logs/b|other" })
	wantEqual(t, "the rule's prefix", b.want(200, "GET", "?lifecycle", "").field("Prefix"), "logs/")
}

func (c *cluster) quota(t *testing.T, b client) {
	files, leave := c.files(t, b.bucket)
	defer leave()
	noError(t, files.SetQuota(fs.Root, fs.Quota{Bytes: 64 << 10}))
	b.want(200, "PUT", "k", "small")
	b.want("QuotaExceeded", "PUT", "k", strings.Repeat("x", 100<<10))
	b.want("QuotaExceeded", "PUT", "dir/k", strings.Repeat("x", 100<<10))
	b.wantContent("k", "small")
	_, err := files.Lookup(fs.Root, "dir")
	clienttest.WantError(t, err, fs.ErrNotExist)
}

func (c *cluster) existing(t *testing.T, b client) {
	b = b.in("plain")
	clienttest.Succeeds(t)(c.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "plain", Kind: "fs", Owner: "alice"}))
	dav := func(method, name, body string) string {
		status, text := clienttest.Send(t, c.primary, "alice", method, "/fs/plain/"+name, body)
		return fmt.Sprint(status, text)
	}
	wantEqual(t, "WebDAV's answer", dav("PUT", "before", "by WebDAV"), "201")
	b.want("NoSuchBucket", "GET", "before", "")
	b.want("BucketAlreadyExists", "PUT", "", "")
	clienttest.CreateVersion(t, c.root, "early", "plain")
	clienttest.Succeeds(t)(c.root.Names.SetProperties(t.Context(), &atollv1.SetPropertiesRequest{Path: "plain", Properties: map[string]string{api.BucketProperty: api.BucketOn}}))
	b.wantContent("before", "by WebDAV")
	b.want(200, "PUT", "after", "by S3")
	wantEqual(t, "WebDAV's answer", dav("GET", "after", ""), "200by S3")
	b.wantList("", "after|before")
	b.in("plain--at--early").wantList("", "before")
}

// The cluster's key wraps a secret, also after a rotation.
func TestWrappedSecrets(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testWrappedSecrets)
}

func testWrappedSecrets(t *testing.T) {
	keyFile := clienttest.WriteKeys(t, filepath.Join(clienttest.Dir(t), "keys"), "first")
	c := startCluster(t, "--key-file", keyFile)
	stored := func() string {
		k, err := c.primary.Env().Catalog.AccessKey(t.Context(), c.alice.id)
		noError(t, err)
		if bytes.Contains(k.Stored, []byte(c.alice.secret)) {
			t.Error("the catalog has the secret")
		}
		return string(k.Key.KeyID())
	}
	before := stored()
	clienttest.WriteKeys(t, keyFile, "second", "first")
	clienttest.Succeeds(t)(c.root.Keys.RotateKey(t.Context(), &atollv1.RotateKeyRequest{}))
	if stored() == before {
		t.Error("the former cluster key still wraps the secret")
	}
	const header = "X-Amz-Server-Side-Encryption"
	b := c.bucket(t, "encrypted")
	wantEqual(t, "the upload's encryption", b.want(200, "PUT", "k", "x", header, "AES256").header.Get(header), "AES256")
	wantEqual(t, "the object's encryption", b.wantContent("k", "x").header.Get(header), "AES256")
	b.want("NotImplemented", "PUT", "k", "x", header, "aws:kms")
}
