package s3

import (
	"net/http"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestHealthAddresses(t *testing.T) {
	g := newGuarded(t)
	for status, err := range map[int]error{200: nil, 503: atoll.ErrUnavailable} {
		g.gateway.Healthy = func() error { return err }
		g.want(200, "", requestOf("", "GET", "/minio/health/live", ""))
		for _, path := range []string{"/healthz", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read"} {
			g.want(status, "", requestOf("", "HEAD", path, ""))
			g.want(404, "NoSuchBucket", requestOf("alice", "GET", path, ""))
		}
	}
	g.want(501, "", requestOf("", "GET", "/minio/health/cluster?maintenance=true", ""))
}

func TestCORSWithoutRules(t *testing.T) {
	g := newGuarded(t)
	wantOrigin := func(status int, origin, method, target, asked string) {
		t.Helper()
		h := g.want(status, "", requestOf("", method, target, "", "Origin", "https://b.test", "Access-Control-Request-Method", asked)).Header()
		if h.Get("Access-Control-Allow-Origin") != origin || h.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("%s %s has the headers %v", method, target, h)
		}
	}
	g.rules.Public = []grant{{}}
	signed := "/k?" + credentialsV2(3600, "PUT", "/alice/k")
	wantOrigin(200, "*", "OPTIONS", "/alice"+signed, "PUT")
	wantOrigin(200, "*", "PUT", "/alice"+signed, "")
	wantOrigin(200, "", "GET", "/alice/k", "")
	for _, bucket := range []string{"/bob", "/missing"} {
		wantOrigin(403, "", "OPTIONS", bucket+signed, "PUT")
		wantOrigin(403, "", "OPTIONS", bucket+"/k", "GET")
		wantOrigin(200, "*", "OPTIONS", bucket, "POST")
	}
	g.rules.CORS = []corsRule{{Origins: []string{"https://a.test"}, Methods: []string{"PUT"}}}
	wantOrigin(403, "", "OPTIONS", "/alice"+signed, "PUT")
	wantOrigin(200, "", "PUT", "/alice"+signed, "")
}

func TestWatchIsNotBlamedOnTheKey(t *testing.T) {
	g := newGuarded(t)
	for _, query := range []string{"events=b&events=a&ping=10&prefix=&suffix=", "events=a&suffix=.jpg"} {
		g.want(501, "notifications", requestOf("alice", "GET", "/alice?"+query, ""))
	}
}

func TestDeleteConditions(t *testing.T) {
	g := newGuarded(t)
	const size, modified = "X-Amz-If-Match-Size", "X-Amz-If-Match-Last-Modified-Time"
	g.want(200, "", requestOf("alice", "PUT", "/alice/k", "abc"))
	g.want(501, "", requestOf("alice", "PUT", "/alice/k", "", size, "3"))
	for name, wrong := range map[string]string{size: "4", modified: http.TimeFormat} {
		g.want(412, "", requestOf("alice", "DELETE", "/alice/k", "", name, wrong))
		g.want(400, "", requestOf("alice", "DELETE", "/alice/k", "", name, "x"))
	}
	g.want(200, "PreconditionFailed", requestOf("alice", "POST", "/alice?delete", "<D><Object><Key>k</Key><Size>0</Size></Object></D>"))
	at := g.want(200, "abc", requestOf("alice", "GET", "/alice/k", "")).Header().Get("Last-Modified")
	g.want(204, "", requestOf("alice", "DELETE", "/alice/k", "", size, "3", modified, at))
	g.want(404, "", requestOf("alice", "GET", "/alice/k", ""))
}
