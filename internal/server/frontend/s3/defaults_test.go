package s3_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Every request here is forwarded to the primary.
func TestDefaultSettings(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c := startCluster(t)
		c.alice.in("minio").as(client{}).want(200, "GET", "health/ready", "")
		c.signatureV2(t, c.bucket(t, "signed"))
		c.leadingSlashes(t, c.bucket(t, "slashes"))
		c.publicUploadOverTLS12(t, c.bucket(t, "secure"))
	})
}

func (c *cluster) signatureV2(t *testing.T, b client) {
	const key = "a b/ü+%"
	anyone := b.as(client{})
	b.expect(200, signer.SignV2(*anyone.request("PUT", "/"+key, "first", "X-Amz-Meta-A", "1"), b.id, b.secret, false))
	hosted := anyone.request("GET", "", "")
	hosted.Host, hosted.URL.Path = b.bucket+".s3.test", "//"+key
	wantEqual(t, "the content", b.expect(200, signer.PreSignV2(*hosted, b.id, b.secret, 60, true)).body, "first")
	b.expect(200, signer.PreSignV4(*anyone.request("PUT", "k?Content-Type=a%2Fb", "second", "Content-Type", "text/html"), b.id, b.secret, "", region, 60))
	wantEqual(t, "the type", b.wantContent("k", "second").header.Get("Content-Type"), "a/b")
	b.want(412, "PUT", "k?If-None-Match=%2A", "")
}

func (c *cluster) leadingSlashes(t *testing.T, b client) {
	limited := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: b.bucket, Prefix: "in/"}))
	limited.want(403, "PUT", "/out", "x")
	limited.want(200, "PUT", "/in/a", "x")
	limited.want(200, "PUT", "//in/b", "", "X-Amz-Copy-Source", b.bucket+"//in/a")
	b.wantList("", "in/a|in/b")
	limited.want(204, "DELETE", "/in/a", "")
	limited.want(200, "POST", "?delete", "<Delete><Object><Key>/in/b</Key></Object></Delete>")
	b.want(204, "DELETE", "/", "")
	b.wantList("", "")
}

func (c *cluster) publicUploadOverTLS12(t *testing.T, b client) {
	limited := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: b.bucket}))
	limited.want(403, "PUT", "?publicAccessBlock", "<C/>")
	limited.want(403, "PUT", "?acl", "", "X-Amz-Acl", "public-read")
	b.want(200, "PUT", "?publicAccessBlock", "<C><BlockPublicAcls>false</BlockPublicAcls></C>")
	upload := "k?uploadId=" + limited.want(200, "POST", "k?uploads", "", "X-Amz-Acl", "public-read").field("UploadId")
	b.want(200, "PUT", upload+"&partNumber=1", "x")
	r := b.sign(b.request("POST", upload, "<C><Part><PartNumber>1</PartNumber><ETag>"+etagOf("x")+"</ETag></Part></C>"))
	r.URL.Scheme = "https"
	transport := newTransport()
	defer transport.CloseIdleConnections()
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}
	resp, err := (&http.Client{Transport: transport}).Do(r)
	noError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	noError(t, err)
	wantEqual(t, "the location", response{body: string(body)}.field("Location"), "https://"+b.addr+"/secure/k")
	b.as(client{}).wantContent("k", "x")
	b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "bob"})).wantContent("k", "x")

	tree := files.At(c.root.Do, b.bucket)
	noError(t, tree.CopyTo(t.Context(), "k", tree, "copy"))
	b.wantContent("copy", "x")
	b.as(client{}).want(403, "GET", "copy", "")

	identity := c.gateway.Env().Identity
	wantEqual(t, "the oldest TLS between servers", min(identity.ServerTLS().MinVersion, identity.ClientTLS("").MinVersion), tls.VersionTLS13)
}

// The SDKs have their default settings, apart from those that address the server.
func TestSDKs(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cache, _ := os.UserCacheDir()
	python, modules := filepath.Join(cache, "atoll/tools/boto3/bin/python3"), filepath.Join(cache, "atoll/tools/aws-sdk-js/node_modules")
	c := startCluster(t)
	for _, sdk := range []struct{ name, needs, program, script string }{
		{"boto3", python, python, "testdata/sdk.py"},
		{"JavaScript", modules, "node", "testdata/sdk.js"},
	} {
		t.Run(sdk.name, func(t *testing.T) {
			if _, err := os.Stat(sdk.needs); err != nil {
				t.Skipf(`the SDK for %s is not installed; "make packages" installs it`, sdk.name)
			}
			b := c.bucket(t, strings.ToLower(sdk.name))
			b.want(204, "PUT", "?policy", publicPolicy(b.bucket+"/public/*"))
			cmd := exec.CommandContext(t.Context(), sdk.program, sdk.script, "http://"+b.addr, b.bucket)
			cmd.Env = []string{
				"HOME=" + t.TempDir(), "NODE_PATH=" + modules, "AWS_EC2_METADATA_DISABLED=true", "AWS_REGION=" + region,
				"AWS_ACCESS_KEY_ID=" + b.id, "AWS_SECRET_ACCESS_KEY=" + b.secret,
			}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}
