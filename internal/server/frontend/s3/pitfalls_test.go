package s3_test

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Each case has a bucket of its name, and reaches it through a server that is not its primary.
func TestProtocol(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testProtocol)
}

func testProtocol(t *testing.T) {
	c := startCluster(t)
	for name, test := range map[string]func(*cluster, *testing.T, client){
		"key-order": (*cluster).keyOrder, "key-and-prefix": (*cluster).keyAndPrefix, "no-paths": (*cluster).noPaths,
		"empty-directories": (*cluster).emptyDirectories, "mount-etags": (*cluster).mountETags, "late-conditions": (*cluster).lateConditions,
		"whole-objects": (*cluster).wholeObjects, "shared-parts": (*cluster).sharedParts, "repeated-parts": (*cluster).repeatedParts,
		"chunks": (*cluster).chunks, "part-checksums": (*cluster).partChecksums, "encodings": (*cluster).encodings, "leftovers": (*cluster).leftovers,
		"kept-versions": (*cluster).keptVersions, "reserved": (*cluster).reserved, "ended-once": (*cluster).endedOnce, "former": (*cluster).former,
		"durable": (*cluster).durable, "signed-trailers": (*cluster).signedTrailers,

		"limited-keys": (*cluster).limitedKeys, "signatures": (*cluster).signatures, "forms": (*cluster).forms, "public": (*cluster).public,
		"unimplemented": (*cluster).unimplemented, "reads": (*cluster).reads, "copies": (*cluster).copies, "versions": (*cluster).versions,
		"expiry": (*cluster).expiry, "quota": (*cluster).quota, "existing": (*cluster).existing, "many-headers": (*cluster).manyHeaders,
		"taken-name": (*cluster).takenName, "bound-keys": (*cluster).boundKeys, "restored-paths": (*cluster).restoredPaths,
		"restored-acls": (*cluster).restoredACLs, "public-download": (*cluster).publicDownloadEnds, "users-name": (*cluster).bucketOfUsersName,
		"renamed": (*cluster).renamed, "no-bucket": (*cluster).keyForNoBucket, "served-again": (*cluster).servedAgain,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(c, t, c.bucket(t, name))
		})
	}
}

// The gateway's own tests compare many more listings with a model.
func (c *cluster) keyOrder(t *testing.T, b client) {
	for _, key := range []string{"a0", "a/b", "a.b/c", "a-", "a/a/a"} {
		b.want(200, "PUT", key, "")
	}
	b.wantList("max-keys=1", "a-|a.b/c|a/a/a|a/b|a0")
	b.wantList("max-keys=1&delimiter=/", "a-|a.b/|a/|a0")
	b.wantList("max-keys=1&delimiter=b", "a-|a.b|a/a/a|a/b|a0")
	wantEqual(t, "the next marker", b.want(200, "GET", "?delimiter=/&max-keys=1&marker=a.b/", "").field("NextMarker"), "a/")
}

func (c *cluster) keyAndPrefix(t *testing.T, b client) {
	b.want(200, "PUT", "a", "file")
	b.want(409, "PUT", "a/b", "")
	b.want(409, "PUT", "a/", "")
	b.want(200, "PUT", "d/e/f", "below")
	b.want(409, "PUT", "d", "")
	for _, key := range []string{"a/", "a/b", "d", "d/"} {
		b.want("NoSuchKey", "GET", key, "")
		b.want(204, "DELETE", key, "")
	}
	b.wantList("", "a|d/e/f")
}

func (c *cluster) noPaths(t *testing.T, b client) {
	for _, key := range []string{"a//b", "/", "/.trash/a", "a/../b", "..", "./a", "a\x00", strings.Repeat("x", 256), ".trash/a", ".versions/1/a", ".s3-uploads/a"} {
		b.want(400, "PUT", key, "x")
		b.want("NoSuchKey", "GET", key, "")
	}
	b.want("KeyTooLongError", "PUT", strings.Repeat("x/", 512)+"x", "")
	files, leave := c.files(t, b.bucket)
	defer leave()
	noError(t, files.SetTrash(time.Hour))
	b.want(200, "PUT", "kept/a", "x")
	clienttest.Succeeds(t)(files.Make(fs.Root, "link", fs.Make{Mode: syscall.S_IFLNK, Target: "kept"}))
	b.want("NoSuchKey", "GET", "link/a", "")
	b.want(409, "PUT", "link", "")
	b.want(204, "DELETE", "kept/a", "")
	b.wantList("", "")
	trash, err := files.Walk(fs.Root, fs.TrashDir)
	noError(t, err)
	used, err := files.Usage(t.Context(), trash.Ino)
	noError(t, err)
	wantEqual(t, "the number of files in the trash", used.Files, 1)
}

func (c *cluster) emptyDirectories(t *testing.T, b client) {
	files, leave := c.files(t, b.bucket)
	defer leave()
	b.want(200, "PUT", "marked/", "")
	clienttest.Succeeds(t)(files.Make(fs.Root, "made", fs.Make{Mode: syscall.S_IFDIR | 0o755}))
	var wg sync.WaitGroup
	for _, key := range []string{"marked/x/a", "made/x/a", "gone/x/a", "gone/x/b", "gone/y/c", "gone/d"} {
		wg.Go(func() { // Each one's deletions prune the directories that the others are about to use.
			for range 15 {
				for _, method := range []string{"PUT", "GET", "DELETE"} {
					if r, err := b.do(method, key, ""); err != nil || r.status >= 300 {
						t.Errorf("%s %s: %v %v", method, key, r, err)
					}
				}
			}
		})
	}
	wg.Wait()
	b.wantList("", "made/|marked/")
	_, err := files.Lookup(fs.Root, "gone")
	clienttest.WantError(t, err, fs.ErrNotExist)
	b.want(204, "DELETE", "made/", "")
	b.wantList("delimiter=/", "marked/")
}

func (c *cluster) mountETags(t *testing.T, b client) {
	files, leave := c.files(t, b.bucket)
	defer leave()
	b.want(200, "PUT", "f", "one", "Content-Type", "text/x-kept")
	a, err := files.Lookup(fs.Root, "f")
	noError(t, err)
	seen := map[string]bool{}
	for _, content := range []string{"two", "six"} { // Size and time stay the same.
		noError(t, files.Write(t.Context(), a.Ino, []byte(content), 0, false))
		clienttest.Succeeds(t)(files.SetAttr(t.Context(), a.Ino, fs.Set{Fields: fs.SetMtime, Mtime: a.Mtime}))
		h := b.wantContent("f", content).header
		if etag := h.Get("Etag"); !strings.Contains(etag, "-") || seen[etag] || b.want(200, "GET", "", "").field("ETag") != etag {
			t.Errorf("the ETag %s is stale, has no dash, or differs from the listing's", etag)
		}
		seen[h.Get("Etag")] = true
		wantEqual(t, "the type", h.Get("Content-Type"), "text/x-kept")
	}
	b.want(412, "PUT", "f", "", "If-Match", etagOf("one"))
}

// begin starts an upload, and returns when the primary has accepted its first half. finish sends the rest, or breaks off.
func (b client) begin(key, content string, header ...string) (finish func(whole bool) response) {
	r := b.sign(b.request("PUT", key, content, append(header, "Expect", "100-continue")...))
	body, feed := io.Pipe()
	r.Body, r.GetBody = body, nil
	done := make(chan response, 1)
	transport := &http.Transport{DialContext: virtualtest.DialContext, ExpectContinueTimeout: clienttest.Timeout, DisableKeepAlives: true}
	go func() {
		resp, err := transport.RoundTrip(r)
		if err != nil {
			done <- response{}
			return
		}
		defer resp.Body.Close()
		done <- response{status: resp.StatusCode}
	}()
	clienttest.Succeeds(b.t)(io.WriteString(feed, content[:len(content)/2]))
	return func(whole bool) response {
		if whole {
			_, _ = io.WriteString(feed, content[len(content)/2:])
		}
		_ = feed.Close()
		return <-done
	}
}

func (c *cluster) lateConditions(t *testing.T, b client) {
	slow := b.begin("k", strings.Repeat("slow", 1<<16), "If-None-Match", "*")
	id := b.createUpload("k")
	part := b.uploadPart("k", id, 1, "multipart")
	b.want(200, "PUT", "k", "fast")
	wantEqual(t, "the slow upload's status", slow(true).status, 412)
	b.want(412, "POST", "k?uploadId="+id, completion(part), "If-None-Match", "*")
	b.want(412, "DELETE", "k", "", "If-Match", etagOf("other"))
	b.wantContent("k", "fast")
	b.want(200, "POST", "k?uploadId="+id, completion(part), "If-Match", etagOf("fast"))
	b.wantContent("k", "multipart")
	b.want("NoSuchKey", "PUT", "none", "", "If-Match", "*")
}

func (c *cluster) wholeObjects(t *testing.T, b client) {
	old := strings.Repeat("old ", 4<<20) // This is more than the sockets hold.
	b.want(200, "PUT", "k", old)
	reading, err := httpClient.Do(b.sign(b.request("GET", "k", "")))
	noError(t, err)
	defer reading.Body.Close()
	broken := b.begin("new/dir/k", old[:1<<20])
	b.wantList("delimiter=/", "k")
	broken(false)
	b.want("BadDigest", "PUT", "k", "x", "Content-MD5", base64.StdEncoding.EncodeToString(make([]byte, 16)))
	b.want("XAmzContentSHA256Mismatch", "PUT", "new/k", "x", "X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256(nil)))
	b.want(200, "PUT", "k", "new", "X-Amz-Meta-Which", "new")
	if text, err := io.ReadAll(reading.Body); err != nil || string(text) != old {
		t.Errorf("a running read got %d bytes, %v", len(text), err)
	}
	clienttest.LoseCache(t, c.primary, b.bucket)
	got := b.at(c.primary).wantContent("k", "new")
	wantEqual(t, "ETag and metadata after a crash", got.header.Get("Etag")+got.header.Get("X-Amz-Meta-Which"), etagOf("new")+"new")
	files, leave := c.files(t, b.bucket)
	defer leave()
	used, err := files.Usage(t.Context(), fs.Root)
	noError(t, err)
	wantEqual(t, "the number of files and directories", used.Files+used.Dirs, 1)
}

func (b client) createUpload(key string, header ...string) string {
	b.t.Helper()
	return b.want(200, "POST", key+"?uploads", "", header...).field("UploadId")
}

// uploadPart returns the part's element for completion.
func (b client) uploadPart(key, id string, number int, content string) string {
	b.t.Helper()
	etag := b.want(200, "PUT", fmt.Sprintf("%s?uploadId=%s&partNumber=%d", key, id, number), content).header.Get("Etag")
	return fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", number, etag)
}

func completion(parts ...string) string {
	return "<CompleteMultipartUpload>" + strings.Join(parts, "") + "</CompleteMultipartUpload>"
}

func (c *cluster) sharedParts(t *testing.T, b client) {
	id := b.createUpload("k", "X-Amz-Meta-Of", "upload")
	contents := []string{strings.Repeat("a", 5<<20), strings.Repeat("b", 5<<20+77), "the end"}
	var parts []string
	for i, content := range contents {
		parts = append(parts, b.uploadPart("k", id, i+1, content))
	}
	handle, _ := clienttest.Handle(c.primary, b.bucket)
	writes := func() (n int64) {
		for _, done := range handle.Slot().Engine().(*fs.FS).Done() {
			if done.Op == "write" {
				n = done.Count
			}
		}
		return n
	}
	before := writes()
	etag := b.want(200, "POST", "k?uploadId="+id, completion(parts...)).field("ETag")
	wantEqual(t, "the number of writes, where only the last part must be copied,", writes()-before, 1)
	wantEqual(t, "the repeated completion's ETag", b.want(200, "POST", "k?uploadId="+id, completion(parts...)).field("ETag"), etag)
	b.want("NoSuchUpload", "POST", "k?uploadId="+id, completion(parts[0]))
	wantEqual(t, "the metadata", b.wantContent("k", strings.Join(contents, "")).header.Get("X-Amz-Meta-Of"), "upload")
	wantEqual(t, "the third part", b.want(206, "GET", "k?partNumber=3", "").body, "the end")
	clienttest.CheckMedia(t, c.primary, b.bucket)
}

func (c *cluster) repeatedParts(t *testing.T, b client) {
	id := b.createUpload("k")
	first, last, next := b.uploadPart("k", id, 1, "first"), b.uploadPart("k", id, 1, "the last"), b.uploadPart("k", id, 2, "2")
	files, leave := c.files(t, b.bucket)
	defer leave()
	size := func() int64 {
		used, err := files.Usage(t.Context(), fs.Root)
		noError(t, err)
		return used.Size + used.Dirs<<32
	}
	wantEqual(t, "what quotas count", size(), 9+2<<32)
	b.wantList("delimiter=/", "")
	wantEqual(t, "the listed upload", b.want(200, "GET", "?uploads", "").field("UploadId"), id)
	wantEqual(t, "the listed part's size", b.want(200, "GET", "k?uploadId="+id, "").field("Size"), "8")
	b.want("NoSuchUpload", "GET", "other?uploadId="+id, "")
	b.want("InvalidPart", "POST", "k?uploadId="+id, completion(first))
	b.want("EntityTooSmall", "POST", "k?uploadId="+id, completion(last, next))
	b.want("InvalidPartOrder", "POST", "k?uploadId="+id, completion(next, last))
	b.want(204, "DELETE", "k?uploadId="+id, "")
	b.want("NoSuchUpload", "PUT", "k?partNumber=1&uploadId="+id, "")
	wantEqual(t, "what is left", size(), 0)
}

type hasher struct {
	io.Writer
	sum   func([]byte) []byte
	reset func()
}

func (h hasher) Sum(b []byte) []byte { return h.sum(b) }
func (h hasher) Reset()              { h.reset() }
func (hasher) Size() int             { return sha256.Size }
func (hasher) BlockSize() int        { return sha256.BlockSize }
func (hasher) Close()                {}

// library returns another project's client. Over TLS it sends unsigned chunks, and otherwise signed ones.
func (b client) library(c *cluster, secure bool) *minio.Core {
	transport := &http.Transport{DialContext: virtualtest.DialContext, TLSClientConfig: c.gateway.Env().Identity.ClientTLS("")}
	b.t.Cleanup(transport.CloseIdleConnections)
	core, err := minio.NewCore(b.addr, &minio.Options{
		Creds: credentials.NewStaticV4(b.id, b.secret, ""), Region: region, Secure: secure, Transport: transport, TrailingHeaders: true, MaxRetries: 1,
	})
	noError(b.t, err)
	return core
}

func (c *cluster) chunks(t *testing.T, b client) {
	content := strings.Repeat("0123456789", 20_000)
	for _, secure := range []bool{false, true} {
		for _, sum := range []minio.ChecksumType{minio.ChecksumCRC32, minio.ChecksumCRC32C, minio.ChecksumCRC64NVME, minio.ChecksumSHA1, minio.ChecksumSHA256} {
			_, err := b.library(c, secure).Client.PutObject(t.Context(), b.bucket, "k", strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{Checksum: sum})
			noError(t, err)
			got := b.want(200, "GET", "k", "", "X-Amz-Checksum-Mode", "ENABLED")
			if got.body != content || got.header.Get(sum.Key()) != sum.EncodeToString([]byte(content)) || got.header.Get("Content-Encoding") != "" {
				t.Errorf("TLS %v, %v: %d bytes with %v", secure, sum, len(got.body), got.header)
			}
		}
	}
	unsigned := func(want any, body string) {
		b.want(want, "PUT", "u", body, "X-Amz-Content-Sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "X-Amz-Decoded-Content-Length", "2", "X-Amz-Trailer", "x-amz-checksum-crc32")
	}
	unsigned("BadDigest", "2\r\nhi\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n")
	unsigned("MalformedTrailerError", "2\r\nhi\r\n0\r\n\r\n")
	unsigned("IncompleteBody", "2\r\nhi\r\n")
	b.expect("SignatureDoesNotMatch", b.signChunks(b.request("PUT", "u", content), "01234567890123", "01234567890124"))
	b.wantList("", "k")
}

// signChunks signs a request's body in chunks, and then replaces a text in it.
func (b client) signChunks(r *http.Request, old, replacement string) *http.Request {
	sum := sha256.New()
	r = signer.StreamingSignV4(r, b.id, b.secret, "", region, r.ContentLength, time.Now().UTC(), hasher{sum, sum.Sum, sum.Reset})
	encoded, err := io.ReadAll(r.Body)
	noError(b.t, err)
	r.Body, r.GetBody = io.NopCloser(strings.NewReader(strings.Replace(string(encoded), old, replacement, 1))), nil
	return r
}

func (c *cluster) signedTrailers(t *testing.T, b client) {
	right := minio.ChecksumCRC32.EncodeToString([]byte("hi"))
	put := func(want any, signed string) {
		t.Helper()
		r := b.request("PUT", "k", "hi")
		r.Trailer = http.Header{"X-Amz-Checksum-Crc32": {signed}}
		b.expect(want, b.signChunks(r, signed, right))
	}
	put("SignatureDoesNotMatch", "AAAAAA==")
	b.wantList("", "")
	put(200, right)
}

// The primary loses its memory after each change, before a read could sync it.
func (c *cluster) durable(t *testing.T, b client) {
	b = b.at(c.primary)
	change := func(want any, method, target, body string) response {
		t.Helper()
		defer clienttest.LoseCache(t, c.primary, b.bucket)
		return b.want(want, method, target, body)
	}
	change(200, "PUT", "a", "content")
	change(200, "PUT", "b", "")
	change(200, "PUT", "dir/", "")
	b.wantList("", "a|b|dir/")
	change(200, "PUT", "a?tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>")
	wantEqual(t, "the tag", b.want(200, "GET", "a?tagging", "").field("Value"), "v")
	change(204, "DELETE", "a", "")
	b.wantList("", "b|dir/")
	change(200, "POST", "?delete", "<Delete><Object><Key>b</Key></Object></Delete>")
	b.wantList("", "dir/")

	upload := "k?uploadId=" + change(200, "POST", "k?uploads", "").field("UploadId")
	change(200, "PUT", upload+"&partNumber=1", "part")
	change(200, "POST", upload, completion("<Part><PartNumber>1</PartNumber><ETag>"+etagOf("part")+"</ETag></Part>"))
	b.wantContent("k", "part")
	upload = "k?uploadId=" + b.createUpload("k")
	change(204, "DELETE", upload, "")
	b.want("NoSuchUpload", "GET", upload, "")
}

func (c *cluster) partChecksums(t *testing.T, b client) {
	head, tail := strings.Repeat("head", 5<<18), "tail"
	complete := func(want any, algorithm, form string, header ...string) response {
		id := b.createUpload("k", "X-Amz-Checksum-Algorithm", algorithm, "X-Amz-Checksum-Type", form)
		return b.want(want, "POST", "k?uploadId="+id, completion(b.uploadPart("k", id, 1, head), b.uploadPart("k", id, 2, tail)), header...)
	}
	whole := minio.ChecksumCRC64NVME.EncodeToString([]byte(head + tail))
	wantEqual(t, "the whole object's sum", complete(200, "CRC64NVME", "FULL_OBJECT", "X-Amz-Checksum-Crc64nvme", whole).field("ChecksumCRC64NVME"), whole)
	sums := crc32.NewIEEE()
	for _, part := range []string{head, tail} {
		sums.Write(minio.ChecksumCRC32.ChecksumBytes([]byte(part)).Raw())
	}
	wantEqual(t, "the sum of sums", complete(200, "CRC32", "COMPOSITE").field("ChecksumCRC32"), base64.StdEncoding.EncodeToString(sums.Sum(nil))+"-2")
	wantEqual(t, "a part's sum", b.want(206, "GET", "k?partNumber=2", "").header.Get("X-Amz-Checksum-Crc32"), minio.ChecksumCRC32.EncodeToString([]byte(tail)))
	complete("BadDigest", "CRC32", "FULL_OBJECT", "X-Amz-Checksum-Crc32", "AAAAAA==")
	b.want(400, "POST", "k?uploads", "", "X-Amz-Checksum-Algorithm", "CRC64NVME", "X-Amz-Checksum-Type", "COMPOSITE")
	b.want(400, "POST", "k?uploads", "", "X-Amz-Checksum-Algorithm", "SHA256", "X-Amz-Checksum-Type", "FULL_OBJECT")
}

func (c *cluster) encodings(t *testing.T, b client) {
	for _, key := range []string{"a b", "a+b", "a%20b", "100%", "ü/日本", "a&b=c;d#e", "(x)*'!~", "\x01<"} {
		b.want(200, "PUT", key, key)
		b.want(200, "PUT", "copy", "", "X-Amz-Copy-Source", b.bucket+"/"+strings.ReplaceAll(url.PathEscape(key), "+", "%2B")) // A bare one means a space.
		b.wantContent("copy", key)
		listed, err := url.QueryUnescape(b.list("encoding-type=url&prefix=" + url.QueryEscape(key)))
		wantEqual(t, "the listed key", cmp.Or(listed, fmt.Sprint(err)), key)

		proxied := b.sign(b.request("GET", key, "")) // A proxy encodes the path in its own way.
		proxied.URL.RawPath = ""
		wantEqual(t, "the content", b.expect(200, proxied).body, key)
	}
	wantEqual(t, "a plain marker with a control character", b.want(200, "GET", "?max-keys=1", "").field("NextMarker"), "&#x1;&#x3c;")
	wantEqual(t, "the prefix of a first listing", b.want(200, "GET", "?encoding-type=url&prefix=a%2B%25", "").field("Prefix"), "a%2B%25")
	files, leave := c.files(t, b.bucket)
	defer leave()
	clienttest.Succeeds(t)(files.Make(fs.Root, "z\xe9", fs.Make{Mode: syscall.S_IFREG}))
	b.want("InvalidArgument", "GET", "?prefix=z", "")
	b.wantList("encoding-type=url&prefix=z", "z%E9")
	hosted := b.request("GET", "", "")
	hosted.Host, hosted.URL.Path = b.bucket+".s3.test", "/a b"
	wantEqual(t, "the content at a virtual host", b.expect(200, b.sign(hosted)).body, "a b")
}

func (c *cluster) leftovers(t *testing.T, b client) {
	b.want(200, "PUT", "a/b/c", "")
	b.want("BucketNotEmpty", "DELETE", "", "")
	b.uploadPart("k", b.createUpload("k"), 1, "part")
	files, leave := c.files(t, b.bucket)
	dir, err := files.Walk(fs.Root, "a/b")
	noError(t, err)
	noError(t, files.Unlink(dir.Ino, "c"))
	b.wantList("delimiter=/", "")
	b.want(200, "PUT", "a", "in the place of the leftovers")
	b.want(200, "POST", "?delete", "<Delete><Object><Key>a</Key></Object></Delete>")
	clienttest.Succeeds(t)(files.Make(fs.Root, "empty", fs.Make{Mode: syscall.S_IFDIR}))
	leave()
	b.want(204, "DELETE", "", "")
	b.want("NoSuchBucket", "PUT", "a", "")
	b.at(c.primary).want(404, "HEAD", "", "")
	_, err = c.root.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: b.bucket})
	if err == nil {
		t.Error("the file system has outlived its bucket")
	}
}
