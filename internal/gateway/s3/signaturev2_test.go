package s3

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	library "github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/base/budget"
)

// credentialsV2 returns the parameters with which another project's library presigns a request for Alice.
func credentialsV2(seconds int64, method, target string, headers ...string) string {
	all := library.PreSignV2(*requestOf("", method, target, "", headers...), "alice", "secret", seconds, false).URL.Query()
	return url.Values{parameterKeyV2: all[parameterKeyV2], "Expires": all["Expires"], "Signature": all["Signature"]}.Encode()
}

func TestV2AllowsOneOperation(t *testing.T) {
	g := newGuarded(t)
	presign := func(method, target string, headers ...string) string {
		return credentialsV2(3600, method, target, headers...)
	}
	put, get := "/alice/k?"+presign("PUT", "/alice/k"), "/alice/k?"+presign("GET", "/alice/k")
	g.want(200, "", requestOf("", "PUT", put, "kept"))
	for _, extra := range []string{"acl", "tagging", "partNumber=1&uploadId=1", "x-amz-acl=public-read", "X-Amz-Copy-Source=alice/s", "content-type=text/html"} {
		g.want(403, "SignatureDoesNotMatch", requestOf("", "PUT", put+"&"+extra, ""))
	}
	for _, extra := range []string{"acl", "attributes", "tagging", "uploadId=1", "response-content-type=text/html"} {
		g.want(403, "SignatureDoesNotMatch", requestOf("", "GET", get+"&"+extra, ""))
	}
	g.want(403, "SignatureDoesNotMatch", requestOf("", "PUT", put, "", headerCopySource, "alice/s"))
	g.want(403, "SignatureDoesNotMatch", requestOf("", "DELETE", put, ""))
	g.want(403, "expired", requestOf("", "GET", "/alice/k?"+credentialsV2(-5, "GET", "/alice/k"), ""))
	g.want(400, "two signatures", requestOf("bob", "GET", get, ""))
	g.want(403, "must name an object", requestOf("", "GET", "/alice?"+presign("GET", "/alice?prefix=a"), ""))
	g.want(404, "NoSuchKey", requestOf("", "GET", "/alice//?"+presign("GET", "/alice//"), ""))

	const named = "/alice/k?response-content-disposition=a"
	g.want(200, "kept", requestOf("", "GET", named+"%26b&"+presign("GET", named+"%26b"), ""))
	g.want(403, "ambiguous", requestOf("", "GET", named+"&tagging&"+presign("GET", named+"%26tagging"), ""))
	g.want(403, "ambiguous", requestOf("", "GET", named+"%26tagging&"+presign("GET", named+"&tagging"), ""))
	copying := presign("PUT", "/alice/k", "X-Amz-A", "1", headerCopySource, "alice/s")
	g.want(400, "as a header", requestOf("", "PUT", "/alice/k?x-amz-a=1%0Ax-amz-copy-source:alice/s&"+copying, ""))
	split := requestOf("", "PUT", "/alice/k?"+presign("PUT", "/alice/k", headerCopySource, "alice/s,t"), "")
	split.Header[headerCopySource] = []string{"alice/s", "t"}
	g.want(400, "several values", split)

	old := requestOf("", "GET", "/alice/k", "", "Date", time.Now().Add(-time.Hour).UTC().Format(http.TimeFormat))
	g.want(403, "RequestTimeTooSkewed", library.SignV2(*old, "alice", "secret", false))
	g.want(403, "SignatureDoesNotMatch", library.SignV2(*requestOf("", "GET", "/alice/k", ""), "alice", "wrong", false))
	g.want(200, "kept", requestOf("", "GET", get, ""))
}

// A URL that another project's library has presigned is accepted. With any other key and parameters, it is refused or means the same.
func FuzzSignatureV2(f *testing.F) {
	f.Add(uint8(0), "a b+c/ü%", "x", "a b+c/ü%", "attributes")
	f.Add(uint8(1), "k", "a&tagging", "k", "response-content-type=a&tagging")
	f.Add(uint8(2), "/k", "", "/k", "x-amz-copy-source=a/b")
	f.Add(uint8(3), "k", "7", "k", "partNumber=1%26uploadId=7")
	f.Add(uint8(4), "k", "7", "k?uploadId=7", "")
	g := New(Options{Backend: &guarded{}, Memory: budget.NewShare(budget.HTTP, 1<<20)})
	meaning := func(method, target string) (string, error) {
		r := requestOf("", method, "/", "")
		address, err := url.ParseRequestURI(target)
		if err != nil {
			return "", err
		}
		r.URL = address
		q := g.newRequest(httptest.NewRecorder(), r, false)
		err = q.prepare()
		return fmt.Sprintf("%q", []string{q.op.name, q.bucketName, q.objectKey, q.query.Get("uploadId"), q.query.Get("partNumber"),
			q.header.Get(headerACL), q.header.Get(headerCopySource), q.header.Get("Content-Type")}), err
	}
	calls := []string{"GET v=", "GET response-content-type=", "PUT x-id=", "PUT partNumber=1&uploadId=", "DELETE uploadId="}
	f.Fuzz(func(t *testing.T, call uint8, key, value, otherKey, otherQuery string) {
		_, _ = parseHeaderV2(http.Header{"Authorization": {key}, "Date": {value}}, time.Now())
		method, query, _ := strings.Cut(calls[int(call)%len(calls)], " ")
		key = strings.ToValidUTF8(key, "")
		target := "/alice/" + escape(key, true) + "?" + query + escape(value, false)
		credentials := "&" + credentialsV2(3600, method, target)
		want, err := meaning(method, target+credentials)
		if err != nil && key != "" && value != "" && !strings.Contains(value, "&") {
			t.Fatalf("%s %s: %v", method, target, err)
		}
		ambiguous := err != nil
		got, err := meaning(method, "/alice/"+escape(otherKey, true)+"?"+otherQuery+credentials)
		if ambiguous { // Its parameters may be read in another way, but not as another operation.
			got, want = strings.Fields(got + " -")[0], strings.Fields(want)[0]
		}
		if err == nil && got != want && !strings.Contains(want, `["Other"`) {
			t.Errorf("a signature for %s allows %s", want, got)
		}
	})
}
