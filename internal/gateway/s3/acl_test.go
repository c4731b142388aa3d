package s3

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
)

const openPolicy = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::alice/open/*"}}`

func (g *guarded) putWithACL(status int, target, acl string) {
	g.t.Helper()
	g.want(status, "", requestOf("alice", "PUT", "/alice"+target, "", headerACL, acl))
}

func (g *guarded) setBlock(flags ...string) {
	g.t.Helper()
	body := ""
	if len(flags) == 0 {
		body = "<BlockPublicAcls>false</BlockPublicAcls>"
	}
	for _, flag := range flags {
		body += "<" + flag + ">true</" + flag + ">"
	}
	g.want(200, "", requestOf("alice", "PUT", "/alice?publicAccessBlock", "<C>"+body+"</C>"))
}

// wantPublic requires that an ACL says what strangers can do.
func (g *guarded) wantPublic(target string, public bool) {
	g.t.Helper()
	for _, user := range []string{"", "bob"} {
		g.want(map[bool]int{true: 200, false: 403}[public], "", requestOf(user, "GET", "/alice"+target, ""))
		g.want(403, "", requestOf(user, "GET", "/alice"+target+"?acl", ""))
		g.want(403, "", requestOf(user, "PUT", "/alice"+target+"?acl", "", headerACL, aclPrivate))
	}
	acl := g.want(200, "FULL_CONTROL", requestOf("alice", "GET", "/alice"+target+"?acl", "")).Body.String()
	if strings.Contains(acl, allUsers) != public {
		g.t.Errorf("the ACL of %q is %s", target, acl)
	}
}

func TestACLsFollowThePolicy(t *testing.T) {
	g := newGuarded(t)
	g.want(204, "", requestOf("alice", "PUT", "/alice?policy", openPolicy))
	g.putWithACL(403, "/k", aclPublic)
	g.putWithACL(200, "/open/k", aclPublic)
	for _, target := range []string{"/open/new", "//open/new", "/open/k?acl", "?acl"} {
		g.putWithACL(200, target, aclPrivate)
		g.putWithACL(501, target, "public-read-write")
		g.putWithACL(501, target, "authenticated-read")
	}
	g.want(200, "", requestOf("alice", "POST", "/alice/open/new?uploads", "", headerACL, aclPrivate))
	g.want(200, "", requestOf("alice", "PUT", "/alice/open/copy", "", headerCopySource, "alice/open/k", headerACL, aclPrivate))
	g.wantPublic("/open/new", true)
	g.wantPublic("/open/copy", true)
	g.setBlock("RestrictPublicBuckets", "BlockPublicPolicy")
	g.wantPublic("/open/k", false)
	g.want(403, "", requestOf("alice", "PUT", "/alice?policy", openPolicy))
	g.setBlock()
	g.wantPublic("/open/k", true)
	g.want(204, "", requestOf("alice", "DELETE", "/alice?policy", ""))
	g.wantPublic("/open/k", false)
}

// policyWith returns a policy that lets anyone list the bucket and read below open/, and has further statements.
func policyWith(statements ...string) string {
	const allow = `{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:ListBucket"],"Resource":["arn:aws:s3:::alice","arn:aws:s3:::alice/open/*"]}`
	return `{"Statement":[` + strings.Join(append(statements, allow), ",") + `]}`
}

// denyPrivate returns a statement that denies the ACL private for the bucket and below open/. actions is JSON.
func denyPrivate(actions string) string {
	return `{"Effect":"Deny","Principal":"*","Action":` + actions + `,"Resource":["arn:aws:s3:::alice","arn:aws:s3:::alice/open/*"],` +
		`"Condition":{"StringEquals":{"s3:x-amz-acl":"private"}}}`
}

// rclone creates the bucket with the ACL private before it uploads.
func TestCreateBucketThatThePolicyLists(t *testing.T) {
	g := newGuarded(t)
	g.want(204, "", requestOf("alice", "PUT", "/alice?policy", policyWith()))
	g.putWithACL(200, "", aclPrivate)
	g.wantPublic("", true)
}

func TestPolicyDeniesPrivate(t *testing.T) {
	g := newGuarded(t)
	g.putWithACL(200, "/open/k", aclPrivate)
	privateBody := g.want(200, "", requestOf("alice", "GET", "/alice/open/k?acl", "")).Body.String()
	g.want(204, "", requestOf("alice", "PUT", "/alice?policy", policyWith(denyPrivate(`["s3:PutObject","s3:PutObjectAcl","s3:PutBucketAcl"]`))))
	g.setBlock() // The denial must outlast a change of other rules.
	for _, target := range []string{"/open/new", "//open/new", "/open/k?acl", "?acl"} {
		g.putWithACL(403, target, aclPrivate)
	}
	g.want(403, "denies the ACL private", requestOf("alice", "POST", "/alice/open/new?uploads", "", headerACL, aclPrivate))
	g.want(403, "", requestOf("alice", "PUT", "/alice/open/new", "", headerCopySource, "alice/open/k", headerACL, aclPrivate))
	g.want(403, "", requestOf("alice", "PUT", "/alice/open/k?acl", privateBody))
	g.want(404, "", requestOf("", "GET", "/alice/open/new", ""))
	g.putWithACL(409, "", aclPrivate)

	g.putWithACL(200, "/elsewhere", aclPrivate)
	g.putWithACL(200, "/open/new", "")
	g.putWithACL(200, "/open/new", aclPublic)
	g.want(204, "", requestOf("alice", "DELETE", "/alice/open/new", "", headerACL, aclPrivate))

	g.want(204, "", requestOf("alice", "PUT", "/alice?policy", policyWith(denyPrivate(`"s3:PutObject"`))))
	g.putWithACL(403, "/open/new", aclPrivate)
	for _, target := range []string{"/open/k?acl", "?acl", ""} {
		g.putWithACL(200, target, aclPrivate)
	}
}

func TestFormWithACLPrivate(t *testing.T) {
	g := newGuarded(t)
	conditions := strings.Replace(formPolicy, `{"key":"new"}`, `{"key":"new"},{"acl":"private"}`, 1)
	for status, policy := range map[int]string{204: policyWith(), 403: policyWith(denyPrivate(`"s3:PutObject"`))} {
		g.want(204, "", requestOf("alice", "PUT", "/alice?policy", strings.ReplaceAll(policy, "open/*", "new")))
		g.want(status, "", formOf(t, conditions, "text", "acl", aclPrivate))
	}
}

// Any other denial would promise what some servers do not enforce.
func TestOtherDenialsAreRefused(t *testing.T) {
	g := newGuarded(t)
	for _, c := range []struct {
		status   int
		old, new string
	}{
		{501, `"private"`, `"public-read"`},
		{501, `"private"`, `["private","public-read"]`},
		{501, `"private"`, `[]`},
		{501, `"private"`, `"private","s3:prefix":"a"`},
		{501, `"StringEquals"`, `"StringNotEquals"`},
		{501, `"Condition":{`, `"Condition":{"Bool":{"aws:SecureTransport":"false"},`},
		{501, `"s3:PutObject"`, `["s3:PutObject","s3:GetObject"]`},
		{501, `"Principal":"*"`, `"Principal":{"AWS":"bob"}`},
		{501, `open/*`, `*.jpg`},
		{400, `:alice/`, `:other/`},
	} {
		statement := strings.Replace(denyPrivate(`"s3:PutObject"`), c.old, c.new, 1)
		g.want(c.status, "", requestOf("alice", "PUT", "/alice?policy", policyWith(statement)))
	}
}

func TestPublicObjectsNeedTheOwnersConsent(t *testing.T) {
	g := newGuarded(t)
	g.setBlock("BlockPublicPolicy")
	g.putWithACL(403, "/k", aclPublic)
	g.setBlock("IgnorePublicAcls")
	g.putWithACL(200, "/ignored", aclPublic)
	g.want(200, ">false<", requestOf("alice", "GET", "/alice?policyStatus", ""))
	g.setBlock()
	g.want(200, ">true<", requestOf("alice", "GET", "/alice?policyStatus", ""))
	g.putWithACL(200, "/k", aclPublic)
	g.want(200, "", requestOf("alice", "PUT", "/alice/copy", "", headerCopySource, "alice/k"))
	for target, public := range map[string]bool{"": false, "/k": true, "/ignored": false, "/copy": false} {
		g.wantPublic(target, public)
	}
	g.want(403, "", requestOf("", "GET", "/alice/missing", ""))
	g.want(403, "", requestOf("", "GET", "/alice--at--1/k", ""))
	g.want(403, "", requestOf("", "GET", "/alice/k", "", "X-Amz-Expected-Bucket-Owner", "bob"))

	acl := g.want(200, "", requestOf("alice", "GET", "/alice/k?acl", "")).Body.String()
	g.want(501, "", requestOf("alice", "PUT", "/alice/copy?acl", strings.ReplaceAll(acl, "READ", "WRITE")))
	g.want(501, "", requestOf("alice", "PUT", "/alice/copy?acl", strings.ReplaceAll(acl, "alice", "bob")))
	g.want(400, "", requestOf("alice", "PUT", "/alice/copy?acl", "x"))
	for target, canned := range map[string]string{"/copy?acl": aclPrivate, "/copy": ""} {
		g.want(200, "", requestOf("alice", "PUT", "/alice/copy?acl", acl))
		g.wantPublic("/copy", true)
		g.putWithACL(200, target, canned)
		g.wantPublic("/copy", false)
	}

	g.setBlock("BlockPublicAcls")
	g.putWithACL(403, "?acl", aclPublic)
	g.wantPublic("/k", false)
	g.want(204, "", requestOf("alice", "DELETE", "/alice?publicAccessBlock", ""))
	g.wantPublic("/k", false)
	for _, canned := range []string{aclPublic, aclPrivate} {
		g.putWithACL(409, "", canned)
		g.putWithACL(200, "?acl", canned)
		g.wantPublic("", canned == aclPublic)
		g.wantPublic("/k", canned == aclPublic)
		g.wantPublic("/copy", false)
	}
}

func TestStoredACLRules(t *testing.T) {
	var r Rules
	r.setPolicy("text", []grant{{Prefix: "open/"}})
	r.setACL(true)
	r.setBlock(&accessBlock{BlockACLs: true, BlockPolicy: true, IgnorePolicy: true})
	got, err := json.Marshal(r)
	no(t, err)
	want, err := os.ReadFile("testdata/level7.rules")
	if err != nil || string(got)+"\n" != string(want) {
		t.Errorf("the rules are stored as %s: %v", got, err)
	}
}
