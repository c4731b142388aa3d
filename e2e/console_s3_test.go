package e2e_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/signer"
)

// An owner makes a file system a bucket, and a key that works until it is revoked.
func consoleS3(b *browser) {
	const prefix = "<b>in"
	name := "s3-of-" + b.user()
	b.create("fs", name)
	b.putFile(name+":/%3Cb%3Ein", "inside")
	b.open("#medium/" + name)
	b.click("Edit S3 bucket")
	b.submit("Serve as a bucket")
	b.click("New access key…")
	b.fill("Prefix", prefix)
	b.fill("Expires after", "soon")
	b.click("Allow only reading and listing", "Create")
	b.seeIn("dialog .error", "soon")
	b.fill("Expires after", "90d")
	b.click("Create")
	b.seeIn("dialog", "not shown again", "read access to "+name+"/"+prefix)
	b.look("s3-secret")
	var text string
	b.eval(`document.querySelector('dialog[open]').innerText`, &text)
	shown := regexp.MustCompile(`(?s)AWS_ACCESS_KEY_ID=(\w+).*AWS_SECRET_ACCESS_KEY=(\w+)`).FindStringSubmatch(text)
	if shown == nil {
		b.t.Fatalf("the dialog has no key: %s", text)
	}
	id, secret := shown[1], shown[2]
	b.click("Close")
	b.look("s3-bucket")
	wantStatus := func(want int, method, key string) {
		b.t.Helper()
		r, err := http.NewRequestWithContext(b.t.Context(), method, fmt.Sprintf("http://%s/%s/%s", b.s.s3Addr(), name, key), nil)
		if err != nil {
			b.t.Fatal(err)
		}
		r.Close = true
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		got, err := http.DefaultClient.Do(signer.SignV4(*r, id, secret, "", "us-east-1"))
		if err != nil {
			b.t.Fatal(err)
		}
		defer got.Body.Close()
		if got.StatusCode != want {
			b.t.Errorf("%s %s: status %d, want %d", method, key, got.StatusCode, want)
		}
	}
	wantStatus(200, "GET", "%3Cb%3Ein")
	wantStatus(403, "DELETE", "%3Cb%3Ein")
	wantStatus(403, "GET", "out")

	b.open("#fs")
	b.fill("Filter", "bucket s3-of")
	b.seeIn("tbody", name+" bucket")
	b.open("#s3")
	b.seeIn("tbody", id, "read access to "+name+"/"+prefix)
	b.seeIn("tbody time", "in ") // The key expires.
	b.until(`!document.body.innerHTML.includes(` + js(secret) + `)`)
	b.look("s3-keys")
	b.click("Actions for "+id, "Revoke…")
	b.submit("Revoke")
	b.seeNo(id)
	wantStatus(403, "GET", "%3Cb%3Ein")

	b.open("#medium/" + name)
	b.click("Edit S3 bucket")
	b.submit("Stop serving")
	b.seeNo("S3 clients")

	b.create("fs", strings.ToUpper(name))
	b.open("#medium/" + strings.ToUpper(name))
	b.click("Edit S3 bucket")
	b.seeIn("dialog", "Rename it first")
	b.click("Close")
}

// The file browser shows the versions of an object, with their locks.
func consoleObjectVersions(b *browser) {
	var key struct {
		Key    struct{ ID string }
		Secret string
	}
	b.call("S3Service/CreateAccessKey", params{}, &key)
	send := func(method, target string, header ...string) string {
		b.t.Helper()
		r, err := http.NewRequestWithContext(b.t.Context(), method, "http://"+b.s.s3Addr()+"/versioned"+target, nil)
		if err != nil {
			b.t.Fatal(err)
		}
		r.Close = true
		for pair := range slices.Chunk(append(header, "X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD"), 2) {
			r.Header.Set(pair[0], pair[1])
		}
		got, err := http.DefaultClient.Do(signer.SignV4(*r, key.Key.ID, key.Secret, "", "us-east-1"))
		if err != nil || got.Body.Close() != nil || got.StatusCode >= 300 {
			b.t.Fatalf("%s %s: %v, %v", method, target, got, err)
		}
		return got.Header.Get("X-Amz-Version-Id")
	}
	send("PUT", "", "X-Amz-Bucket-Object-Lock-Enabled", "true")
	ids := []string{
		send("PUT", "/k", "X-Amz-Object-Lock-Mode", "GOVERNANCE", "X-Amz-Object-Lock-Retain-Until-Date", "2100-01-01T00:00:00Z"),
		send("DELETE", "/k"), send("PUT", "/k"),
	}
	b.open("#files/versioned:/")
	b.click("Actions for k", "Versions and lock…")
	b.seeIn("dialog", append(ids, "governance until", "delete marker")...)
	b.look("object-versions")
	b.click("Close")
	b.open("#fs")
	for _, id := range ids {
		send("DELETE", "/k?versionId="+id, "X-Amz-Bypass-Governance-Retention", "true")
	}
	send("DELETE", "")
	b.call("S3Service/RevokeAccessKey", params{"id": key.Key.ID}, nil)
}

// s3Addr returns the address that the server was told to serve S3 at.
func (s *server) s3Addr() string { return s.args[slices.Index(s.args, "--s3")+1] }
