package s3

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestHeadersAndParametersAreNotIgnored(t *testing.T) {
	g := newGuarded(t)
	g.rules.Public = []grant{{}}
	g.want(200, "", requestOf("alice", "PUT", "/alice/k", "kept"))
	for _, c := range [][4]string{
		{"PUT", "/k", "x-amz-future", "1"}, {"GET", "/k", "x-amz-future", "1"}, {"PUT", "", "x-amz-future", "1"},
		{"PUT", "/k", "content-range", "bytes 0-0/9"}, {"PUT", "/k", "if-unmodified-since", http.TimeFormat},
		{"DELETE", "/k", "if-none-match", "*"}, {"POST", "/k?uploads", "if-none-match", "*"}, {"PUT", "/k?tagging", "if-match", "x"},
		{"PUT", "", "x-amz-tagging", "a=b"}, {"PUT", "", "x-amz-bucket-namespace", "account-regional"},
		{"PUT", "/k?acl", "x-amz-meta-a", "b"}, {"PUT", "/k", "x-amz-copy-source-range", "bytes=0-0"},
	} {
		g.want(501, c[2], requestOf("alice", c[0], "/alice"+c[1], "", c[2], c[3]))
	}
	for query, name := range map[string]string{
		"start-after=k": "start-after", "list-type=2&marker=k": "marker", "list-type=3": "list-type", "versions&marker=k": "marker", "prefix=a&prefix=b": "prefix",
	} {
		g.want(400, name, requestOf("alice", "GET", "/alice?"+query, ""))
	}
	g.want(400, "response-content-type", requestOf("", "GET", "/alice/k?response-content-type=a/b", ""))
	g.want(403, "", requestOf("alice", "PUT", "/alice/copy", "", headerCopySource, "alice/k", "X-Amz-Source-Expected-Bucket-Owner", "bob"))
	g.want(200, "kept", requestOf("alice", "GET", "/alice/k?v=2", "", "X-Amz-Te", "append-md5", "X-Amz-Api-Version", "2006-03-01", "X-Amz-User-Agent", "a"))
	if h := g.want(200, "", requestOf("alice", "PUT", "/alice/k", "hi", "X-Amz-Checksum-Algorithm", "CRC32")).Header(); h.Get("X-Amz-Checksum-Crc32") != "2JMqrA==" {
		t.Errorf("the requested checksum is missing from %v", h)
	}
}

func TestElementsAreNotIgnored(t *testing.T) {
	g := newVersioned(t)
	g.change(200, "PUT", "k", "")
	for _, sub := range []string{"acl", "cors", "lifecycle", "publicAccessBlock", "tagging", "versioning", "object-lock"} {
		g.want(501, "the element Future in C", requestOf("alice", "PUT", "/alice?"+sub, "<C><Future/></C>"))
	}
	for _, sub := range []string{"acl", "tagging", "retention", "legal-hold"} {
		g.want(501, "the element Future in C", requestOf("alice", "PUT", "/alice/k?"+sub, "<C><Future/></C>"))
	}
	g.want(501, "EventHold", requestOf("alice", "PUT", "/alice/k?retention", "<R><EventHold>ON</EventHold></R>"))
	g.want(501, "the element Future in Rule", requestOf("alice", "PUT", "/alice?object-lock", "<C><Rule><Future/></Rule></C>"))
	g.want(501, "Location", requestOf("alice", "PUT", "/alice", "<C><Location><Type>LocalZone</Type></Location></C>"))
	g.want(400, "Prefix occurs twice", requestOf("alice", "PUT", "/alice?lifecycle", "<L><Rule><Filter><Prefix>a</Prefix><Prefix/></Filter></Rule></L>"))
}

// creating is a backend in which the bucket alice does not exist until it is created.
type creating struct {
	*guarded
	created bool
}

func (c *creating) Find(ctx context.Context, name string) (Bucket, error) {
	if !c.created {
		return Bucket{}, atoll.ErrNotExist
	}
	return c.guarded.Find(ctx, name)
}

func (c *creating) Create(context.Context, *Key, string) error {
	c.created = true
	return nil
}

func TestNewBucketKeepsItsTags(t *testing.T) {
	g := newGuarded(t)
	g.gateway.Backend = &creating{guarded: g}
	const body = "<C><LocationConstraint>eu</LocationConstraint><Tags><Tag><Key>team</Key><Value>a</Value></Tag></Tags></C>"
	for range 2 {
		g.want(200, "", requestOf("alice", "PUT", "/alice", body))
	}
	g.want(409, "other tags", requestOf("alice", "PUT", "/alice", strings.Replace(body, "team", "other", 1)))
	g.want(200, "<Key>team</Key>", requestOf("alice", "GET", "/alice?tagging", ""))
}

func TestRulesThatMatchNothingAreRefused(t *testing.T) {
	g := newGuarded(t)
	put := func(sub, body string) *http.Request { return requestOf("alice", "PUT", "/alice?"+sub, body) }
	policy := func(action, resource, more string) *http.Request {
		return put("policy", `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:`+action+`","Resource":"arn:aws:s3:::alice`+resource+`"`+more+`}}`)
	}
	for prefix, why := range map[string]string{"/press/": "begins with a slash", "a//b": "A key is a path", "./a": "A key is a path", ".trash/": "reserved"} {
		g.want(400, why, policy("GetObject", "/"+prefix+"*", ""))
		g.want(400, why, policy("ListBucket", "", `,"Condition":{"StringEquals":{"s3:prefix":"`+prefix+`"}}`))
		g.want(400, why, put("lifecycle", "<L><Rule><Status>Enabled</Status><Filter><Prefix>"+prefix+"</Prefix></Filter><Expiration><Days>1</Days></Expiration></Rule></L>"))
	}
	g.want(400, "names no key", policy("GetObject", "/", ""))
	g.want(400, "applies to no resource", policy("GetObject", "", ""))
	g.want(400, "applies to no resource", policy("ListBucket", "/*", ""))
	for _, resource := range []string{"/*", "/.*", "/a/..*", "/.trash*", "/press/", "/one"} {
		g.want(204, "", policy("GetObject", resource, ""))
	}
	g.want(204, "", policy("ListBucket", "", `,"Condition":{"StringEquals":{"s3:prefix":["","a/"]}}`))
	for status, origins := range map[int][]string{
		400: {"https://example.com/", "https://example.com/*", "example.com", "https://example.com:443", "https://a.test, https://b.test", ""},
		200: {"*", "null", "https://*.example.com", "*.example.com", "http://localhost:3000", "http://[::1]:8080", "app://id"},
	} {
		for _, origin := range origins {
			g.want(status, "", put("cors", "<C><CORSRule><AllowedOrigin>"+origin+"</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></C>"))
		}
	}
}

func TestShareStateIsNoObject(t *testing.T) {
	g := newGuarded(t)
	g.change(200, "PUT", "?lifecycle", "<L><Rule><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule></L>")
	for _, name := range []string{".atoll-smb", ".atoll-nfs"} {
		dir, err := g.store.makeDirs([]string{name})
		no(t, err)
		_, err = g.store.Make(dir, "lock", fs.Make{})
		no(t, err)
		if keys := g.store.listAll(t, listing{limit: maxPage}); len(keys) > 0 {
			t.Errorf("%q are listed", keys)
		}
		g.change(404, "GET", name+"/lock", "")
		g.change(400, "PUT", name+"/lock", "")
		g.change(204, "DELETE", name+"/lock", "")
		at := time.Now().Add(9 * day)
		_, errExpiry := g.gateway.Expire(t.Context(), "alice", Clock{now: at, old: at})
		_, err = g.store.Lookup(dir, "lock")
		no(t, errors.Join(errExpiry, err))
	}
}

func TestBackdatedFileIsListedWhenItArrived(t *testing.T) {
	g := newVersioned(t)
	file, err := g.store.Make(fs.Root, "k", fs.Make{})
	no(t, err)
	_, err = g.store.SetAttr(t.Context(), file.Ino, fs.Set{Fields: fs.SetMtime, Mtime: 1})
	no(t, err)
	answers := []string{g.want(200, "", requestOf("alice", "HEAD", "/alice/k", "")).Header().Get("Last-Modified")}
	for _, query := range []string{"", "?versions", "?versions"} {
		if len(answers) == 3 {
			g.change(204, "DELETE", "k", "")
		}
		answers = append(answers, g.want(200, "LastModified", requestOf("alice", "GET", "/alice"+query, "")).Body.String())
	}
	if i := slices.IndexFunc(answers, func(a string) bool { return strings.Contains(a, ">1970-") || strings.Contains(a, " 1970 ") }); i >= 0 {
		t.Errorf("answer %d has the file's mtime: %s", i, answers[i])
	}
}
