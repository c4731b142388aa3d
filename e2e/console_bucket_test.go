package e2e_test

import (
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/signer"
)

// bucketClient is an S3 client of the browser's user, or an anonymous one if it has no key.
type bucketClient struct {
	b                  *browser
	bucket, id, secret string
}

type bucketAnswer struct {
	status                int
	body, version, origin string
}

func (b *browser) newBucketClient(bucket string) bucketClient {
	b.t.Helper()
	var key struct {
		Key    struct{ ID string }
		Secret string
	}
	b.call("S3Service/CreateAccessKey", params{}, &key)
	return bucketClient{b, bucket, key.Key.ID, key.Secret}
}

// try sends a request for what follows the bucket's name. The header has names and values in turn.
func (c bucketClient) try(method, target, body string, header ...string) bucketAnswer {
	t := c.b.t
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+c.b.s.s3Addr()+"/"+c.bucket+target, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Close = true
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	if c.id != "" {
		sum := md5.Sum([]byte(body))
		r.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		r = signer.SignV4(*r, c.id, c.secret, "", "us-east-1")
	}
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	if err != nil {
		t.Fatal(err)
	}
	return bucketAnswer{got.StatusCode, string(text), got.Header.Get("X-Amz-Version-Id"), got.Header.Get("Access-Control-Allow-Origin")}
}

// send is try for a request that must succeed.
func (c bucketClient) send(method, target, body string, header ...string) bucketAnswer {
	c.b.t.Helper()
	answer := c.try(method, target, body, header...)
	if answer.status >= 300 {
		c.b.t.Fatalf("%s %s: %v", method, target, answer)
	}
	return answer
}

// wantGet checks the status of a GET, and that its body has the parts.
func (c bucketClient) wantGet(target string, status int, parts ...string) {
	c.b.t.Helper()
	got := c.try("GET", target, "")
	if got.status != status || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got.body, part) }) {
		c.b.t.Errorf("GET %s: %d %s, want %d with %q", target, got.status, got.body, status, parts)
	}
}

// What an owner sets on a bucket's page is what S3 clients get, and the reverse.
func consoleBucketRules(b *browser) {
	owner, anyone := b.newBucketClient("site"), bucketClient{b: b, bucket: "site"}
	owner.send("PUT", "", "")
	owner.send("PUT", "/public/a", "text")
	owner.send("PUT", "/private", "text")
	owner.send("PUT", "?lifecycle", "<LifecycleConfiguration><Rule><ID>logs</ID><Status>Enabled</Status><Filter><And><Prefix>&lt;b>&amp;/</Prefix>"+
		"<Tag><Key>k</Key><Value>v</Value></Tag></And></Filter><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>")
	b.open("#medium/site")
	b.see("Nobody can read it without an access key", "Objects that begin with “<b>&/” and have the tag k=v", "Delete after 9 days.")

	b.click("Make public…")
	b.fill("Prefix", "public/")
	b.click("Also let anyone list them")
	b.look("bucket-make-public")
	b.submit("Make public")
	b.see("Anyone can read the objects that begin with “public/”", "Anyone can list the objects that begin with “public/”")
	b.seeIn("h1", "public")
	anyone.wantGet("/public/a", 200)
	anyone.wantGet("?prefix=public/", 200, "public/a")
	anyone.wantGet("/private", 403)
	anyone.wantGet("", 403)

	b.click("Actions for expiry rule 1", "Edit…")
	b.fill("Days until objects are deleted", "soon")
	b.click("Save")
	b.seeIn("dialog .error", "not a number of days")
	b.fill("Days until objects are deleted", "30")
	b.look("bucket-expiry")
	b.submit("Save")
	b.see("Delete after 30 days.")
	b.click("New expiry rule…")
	b.fill("Prefix", "tmp/")
	b.fill("Days until objects are deleted", "2")
	owner.send("PUT", "/tmp/a", "text")
	b.click("Save")
	b.see("This would delete 1 object (4B)")
	b.submit("Confirm")
	b.see("Objects that begin with “tmp/” Delete after 2 days.")
	owner.wantGet("?lifecycle", 200, "<ID>logs</ID>", "&lt;b&gt;&amp;/", "<Key>k</Key>", "<Days>30</Days>", "<Prefix>tmp/</Prefix>", "<Days>2</Days>")

	b.click("New CORS rule…")
	b.fill("Origins", "https://a.example, https://b.example")
	b.fill("Methods", "get, fly")
	b.click("Save")
	b.seeIn("dialog .error", "GET")
	b.fill("Methods", "get, put")
	b.look("bucket-cors")
	b.submit("Save")
	b.see("Pages of https://a.example, https://b.example May send GET, PUT.")
	for origin, want := range map[string]string{"https://b.example": "https://b.example", "https://c.example": ""} {
		if got := anyone.try("GET", "/public/a", "", "Origin", origin).origin; got != want {
			b.t.Errorf("%s is answered with the origin %q, want %q", origin, got, want)
		}
	}
	b.look("bucket-rules")

	// A dialog does not overwrite what a client has changed since it opened.
	b.click("Actions for CORS rules", "Edit as text…")
	owner.send("DELETE", "?cors", "")
	b.click("Save")
	b.seeIn("dialog .error", "Someone else has changed the CORS rules")
	b.click("Cancel")
	b.seeNo("a.example")
	owner.wantGet("?cors", 404)

	b.click("Actions for policy", "Edit as text…")
	b.look("bucket-policy")
	b.fill("JSON", "{")
	b.click("Save")
	b.seeIn("dialog .error", "JSON")
	b.click("Cancel", "Actions for policy", "Remove…")
	b.submit("Remove")
	b.step("see", "h1", []string{"public"}, false)
	anyone.wantGet("/public/a", 403)
	for _, gone := range []string{"tag k=v", "“tmp/”"} {
		b.click("Actions for expiry rule 1", "Remove…")
		b.submit("Remove")
		b.seeNo(gone)
	}
	owner.wantGet("?lifecycle", 404)

	owner.send("PUT", "?publicAccessBlock", "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy></PublicAccessBlockConfiguration>")
	b.open("#medium/site")
	b.see("refuses new public policies")
	b.seeNo("Make public…")
	b.call("S3Service/RevokeAccessKey", params{"id": owner.id}, nil)
}
