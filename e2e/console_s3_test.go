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

// The file browser shows the versions of an object with their locks, and offers no change that only S3 can make.
func consoleObjectVersions(b *browser) {
	c := b.newBucketClient("versioned")
	c.send("PUT", "", "", "X-Amz-Bucket-Object-Lock-Enabled", "true")
	put := func(key string, header ...string) string {
		return key + "?versionId=" + c.send("PUT", key, "text", header...).version
	}
	remove := func(key string) string { return key + "?versionId=" + c.send("DELETE", key, "").version }
	versions := []string{
		put("/k", "X-Amz-Object-Lock-Mode", "GOVERNANCE", "X-Amz-Object-Lock-Retain-Until-Date", "2100-01-01T00:00:00Z"),
		remove("/k"), put("/k"), put("/dir/gone"), remove("/dir/gone"),
	}
	idOf := func(i int) string { return versions[i][strings.Index(versions[i], "=")+1:] }
	b.putFile("versioned:/plain", "text")
	b.call("VersionService/CreateVersion", params{"media": []string{"versioned"}, "name": "v"}, nil)

	b.open("#files/versioned:/")
	b.wantControls("#page tbody", "Actions for k", "Actions for plain", "Select plain")
	b.wantMenu("k", "Download", "Versions and lock…")
	b.look("object-files")
	b.click("Actions for k", "Versions and lock…")
	b.seeIn("dialog", idOf(2)+" latest", idOf(1)+" delete marker", idOf(0)+" locked", "governance until")
	b.look("object-versions")
	b.click("Close", "Deleted objects")
	b.seeIn(".table", "dir/gone", "1 deleted object")
	b.look("object-deleted")
	b.click("Versions and lock…")
	b.seeIn("dialog", idOf(4)+" latest delete marker", idOf(3))
	b.open("#files/versioned@v:/")
	b.wantControls("#page tbody", "Actions for k", "Actions for plain", "Restore…", "Restore…", "Select k", "Select plain")

	c.send("PUT", "?object-lock", "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"+
		"<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>30</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
	b.open("#medium/versioned")
	b.see("Versioning enabled", "30 days in governance mode")
	b.seeIn("h1", "Object Lock")
	b.seeNo("Restore…")
	b.wantMenu("versioned", "Rename…", "Change owner…")
	b.look("object-lock")
	b.open("#nodes")
	b.see("Media hold locks")
	b.seeNo("Add a disk…", "Add a machine…")
	b.open("#remotes")
	b.see("Media hold locks")
	b.seeNo("Add remote…")

	b.open("#fs")
	b.call("VersionService/DeleteVersion", params{"name": "versioned@v"}, nil)
	c.send("DELETE", "/plain?versionId=null", "")
	for _, version := range versions {
		c.send("DELETE", version, "", "X-Amz-Bypass-Governance-Retention", "true")
	}
	c.send("DELETE", "", "")
	b.call("S3Service/RevokeAccessKey", params{"id": c.id}, nil)
}

// s3Addr returns the address that the server was told to serve S3 at.
func (s *server) s3Addr() string { return s.args[slices.Index(s.args, "--s3")+1] }
