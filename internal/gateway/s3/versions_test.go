package s3

import (
	"context"
	"encoding/xml"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const enableVersions = "<V><Status>Enabled</Status></V>"

func newVersioned(t *testing.T) *guarded {
	g := newGuarded(t)
	g.want(200, "", requestOf("alice", "PUT", "/alice?versioning", enableVersions))
	return g
}

// change sends one of alice's requests, and returns the ID of its version.
func (g *guarded) change(status int, method, target, body string, headers ...string) string {
	g.t.Helper()
	return g.want(status, "", requestOf("alice", method, "/alice/"+target, body, headers...)).Header().Get(headerVersion)
}

// versions pages through a listing. An entry is a common prefix, or a key and an ID with "!" after a marker and "*" after the latest.
func (g *guarded) versions(query string) (all []string) {
	for markers := ""; ; {
		var page struct {
			NextKeyMarker, NextVersionIdMarker string
			Elements                           []struct {
				XMLName                xml.Name
				Key, VersionId, Prefix string
				IsLatest               bool
			} `xml:",any"`
		}
		no(g.t, xml.Unmarshal(g.want(200, "", requestOf("alice", "GET", "/alice?versions&"+query+markers, "")).Body.Bytes(), &page))
		for _, e := range page.Elements {
			marks := map[string]string{"DeleteMarker": "!"}[e.XMLName.Local] + map[bool]string{true: "*"}[e.IsLatest]
			if e.Key+e.Prefix != "" {
				all = append(all, strings.TrimSpace(e.Key+e.Prefix+" "+e.VersionId+marks))
			}
		}
		if page.NextKeyMarker == "" {
			return all
		}
		markers = "&key-marker=" + url.QueryEscape(page.NextKeyMarker) + "&version-id-marker=" + page.NextVersionIdMarker
	}
}

func TestVersionListingsFollowAModel(t *testing.T) {
	g, random, model := newVersioned(t), rand.New(rand.NewPCG(1, 2)), map[string][]string{}
	for _, key := range []string{"plain", "a/plain", "p/lain/"} {
		no(t, g.store.putEmpty(t.Context(), key))
		model[key] = []string{nullVersion}
	}
	keys := strings.Fields("a/plain a- a/ a/b/ a/b/c a/b- a.b/c a0 b/b/b c")
	for range 1000 {
		key := keys[random.IntN(len(keys))]
		switch list, n := model[key], random.IntN(10); {
		case n < 6:
			model[key] = slices.Insert(list, 0, g.change(200, "PUT", key, ""))
		case n < 9:
			model[key] = slices.Insert(list, 0, g.change(204, "DELETE", key, "")+"!")
		case len(list) > 0:
			i := random.IntN(len(list)) * random.IntN(2)
			g.change(204, "DELETE", key+"?versionId="+strings.TrimSuffix(list[i], "!"), "")
			model[key] = slices.Delete(list, i, i+1)
		}
	}
	for _, l := range []listing{{}, {prefix: "a/"}, {delimiter: "/"}, {prefix: "a/", delimiter: "/"}, {prefix: "a", delimiter: "b"}, {prefix: "z"}} {
		var want []string
		for _, key := range slices.Sorted(maps.Keys(model)) {
			for i := 0; i < len(model[key]) && strings.HasPrefix(key, l.prefix); i++ {
				if group := l.commonPrefix(key); group != "" {
					want = append(want, group)
				} else {
					want = append(want, key+" "+model[key][i]+map[int]string{0: "*"}[i])
				}
			}
		}
		want = slices.Compact(want)
		for _, size := range []int{1, 7, 1000} {
			got, want := g.versions(fmt.Sprintf("prefix=%s&delimiter=%s&max-keys=%d", l.prefix, l.delimiter, size)), slices.Clone(want)
			if l.delimiter != "" && size > 1 { // A page has its prefixes last.
				slices.Sort(got)
				slices.Sort(want)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%+v in pages of %d:\n%q, want\n%q", l, size, got, want)
			}
		}
	}
}

func TestListingKeepsVersionsThatMove(t *testing.T) {
	g := newVersioned(t)
	id := g.change(200, "PUT", "d/k", "kept")
	var mover sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer mover.Wait()
	defer stop()
	mover.Go(func() {
		for ctx.Err() == nil {
			g.change(204, "DELETE", "d/k?versionId="+g.change(204, "DELETE", "d/k", ""), "")
		}
	})
	for range 200 {
		if got := g.versions(""); len(got) == 0 || len(got) > 2 || !strings.HasPrefix(got[len(got)-1], "d/k "+id) {
			t.Fatalf("the listing is %q", got)
		}
		g.want(200, "kept", requestOf("alice", "GET", "/alice/d/k?versionId="+id, ""))
	}
}

func TestVersionsByID(t *testing.T) {
	g := newVersioned(t)
	old, other := g.change(200, "PUT", "k", "old"), g.change(200, "PUT", "other", "secret")
	g.change(200, "PUT", "k", "new")
	g.change(200, "PUT", "k?tagging&versionId="+old, "<T><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></T>")
	g.want(200, "<Key>a</Key>", requestOf("alice", "GET", "/alice/k?tagging&versionId="+old, ""))
	g.want(200, "<TagSet></TagSet>", requestOf("alice", "GET", "/alice/k?tagging", ""))
	g.want(404, "NoSuchVersion", requestOf("alice", "GET", "/alice/k?versionId="+other, ""))
	g.change(204, "DELETE", "k?versionId="+other, "")
	g.want(200, "secret", requestOf("alice", "GET", "/alice/other", ""))
	g.change(400, "DELETE", "k?versionId=", "")
	g.change(400, "GET", "k?versionId=3", "")

	g.rules.Public = []grant{{}}
	g.want(200, "new", requestOf("", "GET", "/alice/k", ""))
	g.want(403, "", requestOf("", "GET", "/alice/k?versionId="+old, ""))
	g.want(403, "", requestOf("bob", "PUT", "/bob/copy", "", headerCopySource, "alice/k?versionId="+old))

	marker := g.change(204, "DELETE", "k", "")
	g.change(404, "GET", "k", "")
	g.change(405, "GET", "k?versionId="+marker, "")
	g.change(200, "PUT", "k/below", "")
	g.want(409, "KeyConflict", requestOf("alice", "DELETE", "/alice/k?versionId="+marker, ""))
	g.change(204, "DELETE", "k/below", "")
	g.change(200, "PUT", "k", "", headerCopySource, "alice/k?versionId="+old)
	g.want(200, "old", requestOf("alice", "GET", "/alice/k", ""))
	g.change(204, "DELETE", "k", "")
	g.change(204, "DELETE", "other", "")
	g.want(409, "delete markers", requestOf("alice", "DELETE", "/alice", ""))
}

func lockRule(mode string, days int) string {
	return fmt.Sprintf("<C><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>%s</Mode><Days>%d</Days></DefaultRetention></Rule></C>", mode, days)
}

func inDays(days int) string { return time.Now().AddDate(0, 0, days).UTC().Format(time.RFC3339) }

func TestRetentionOfUploads(t *testing.T) {
	g := newVersioned(t)
	g.change(400, "PUT", "k", "", headerHold, "ON")
	g.change(200, "PUT", "?object-lock", lockRule("COMPLIANCE", 9))
	g.change(409, "PUT", "?versioning", "<V><Status>Suspended</Status></V>")
	wantLock := func(key string, mode fs.RetentionMode, days int) {
		t.Helper()
		o, err := g.store.findVersion(key, "")
		no(t, err)
		g.store.release(o.Ino)
		if left := time.Until(time.Unix(0, o.Lock.Until)); o.Lock.Mode != mode || left.Round(day) != time.Duration(days)*day {
			t.Errorf("%s has mode %d for %v, want %d for %d days", key, o.Lock.Mode, left, mode, days)
		}
		g.change(403, "DELETE", key+"?versionId="+o.versionID(), "")
	}
	own := []string{headerLockMode, "GOVERNANCE", headerLockUntil, inDays(2)}
	g.change(200, "PUT", "own", "x", own...)
	wantLock("own", fs.Governance, 2)
	g.change(200, "PUT", "dir/", "")
	wantLock("dir/", fs.Compliance, 9)
	g.change(200, "PUT", "copy", "", headerCopySource, "alice/own")
	wantLock("copy", fs.Compliance, 9)
	var upload struct{ UploadId string }
	no(t, xml.Unmarshal(g.want(200, "", requestOf("alice", "POST", "/alice/parts?uploads", "", own...)).Body.Bytes(), &upload))
	g.change(200, "PUT", "parts?partNumber=1&uploadId="+upload.UploadId, "")
	g.change(200, "POST", "parts?uploadId="+upload.UploadId, "<C><Part><PartNumber>1</PartNumber><ETag>"+emptyMD5+"</ETag></Part></C>")
	wantLock("parts", fs.Governance, 2)
	g.change(400, "PUT", "k", "", headerLockMode, "COMPLIANCE", headerLockUntil, inDays(-1))

	g.gateway.LongestLock = func() time.Duration { return 3 * day }
	g.change(200, "PUT", "capped", "")
	wantLock("capped", fs.Compliance, 3)
	g.change(400, "PUT", "?object-lock", lockRule("COMPLIANCE", 4))
	g.change(400, "PUT", "k", "", headerLockMode, "COMPLIANCE", headerLockUntil, inDays(4))
	g.want(400, "max-lock", requestOf("alice", "PUT", "/alice/own?retention", "<R><Mode>GOVERNANCE</Mode><RetainUntilDate>"+inDays(4)+"</RetainUntilDate></R>"))

	g.rules.ObjectLock = false // So a restore of older metadata leaves it.
	if g.change(200, "GET", "own", ""); !g.rules.ObjectLock {
		t.Error("the flag has not come back")
	}
}

func TestVersionsExpire(t *testing.T) {
	g := newVersioned(t)
	g.change(200, "PUT", "?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled></C>")
	rule := func(prefix, action string) string {
		return "<Rule><Status>Enabled</Status><Filter><Prefix>" + prefix + "</Prefix></Filter>" + action + "</Rule>"
	}
	const noncurrent = "<NoncurrentVersionExpiration><NoncurrentDays>5</NoncurrentDays>%s</NoncurrentVersionExpiration>"
	g.change(200, "PUT", "?lifecycle", "<L>"+rule("k", fmt.Sprintf(noncurrent, "<NewerNoncurrentVersions>1</NewerNoncurrentVersions>"))+
		rule("g", fmt.Sprintf(noncurrent, "")+"<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>")+
		rule("c", "<Expiration><Days>5</Days></Expiration>")+"</L>")
	g.want(200, "<ExpiredObjectDeleteMarker>true<", requestOf("alice", "GET", "/alice?lifecycle", ""))
	current, held := g.change(200, "PUT", "current", "", headerHold, "ON"), g.change(200, "PUT", "guarded", "", headerHold, "ON")
	heldMarker := g.change(204, "DELETE", "guarded", "")
	g.change(200, "PUT", "gone", "")
	g.change(204, "DELETE", "gone", "")
	g.change(200, "PUT", "kept", "")
	newer, latest := g.change(200, "PUT", "kept", ""), g.change(200, "PUT", "kept", "")
	after := func(days time.Duration) []string {
		at := time.Now().Add(days * day)
		_, err := g.gateway.Expire(t.Context(), "alice", Clock{now: at, old: at})
		no(t, err)
		return g.versions("")
	}
	if got := after(4); len(got) != 8 {
		t.Errorf("before anything is due: %q", got)
	}
	want := []string{"current " + current, "guarded " + heldMarker + "!*", "guarded " + held, "kept " + latest + "*", "kept " + newer}
	if got := after(7); !slices.Equal(got[1:], want) || !strings.HasSuffix(got[0], "!*") {
		t.Errorf("afterwards: %q, want a marker and %q", got, want)
	}
}

func TestExpiryLeavesAMountsFileWritable(t *testing.T) {
	g := newVersioned(t)
	g.change(200, "PUT", "?lifecycle", "<L><Rule><Status>Enabled</Status><NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule></L>")
	g.change(200, "PUT", "k", "old")
	marker := g.change(204, "DELETE", "k", "")
	no(t, g.store.putEmpty(t.Context(), "k"))
	file, err := g.store.Lookup(fs.Root, "k")
	no(t, err)
	for _, want := range [][]string{{"k null*", "k " + marker + "!"}, {"k null*"}} {
		at := time.Now().Add(3 * day)
		_, err := g.gateway.Expire(t.Context(), "alice", Clock{now: at, old: at})
		no(t, err)
		no(t, g.store.Write(t.Context(), file.Ino, []byte("x"), 0, false))
		if got := g.versions(""); !slices.Equal(got, want) {
			t.Errorf("the versions are %q, want %q", got, want)
		}
	}
}

func TestRulesThatExpireVersions(t *testing.T) {
	for i, rule := range []lifecycleRule{{}, {Markers: new(false)}, {Markers: new(true)}, {Expiration: &expiration{}}, {Noncurrent: &noncurrentExpiration{}}} {
		if got := expiresVersions(rule); got != (i >= 2) {
			t.Errorf("rule %d expires versions: %v", i, got)
		}
	}
}

func TestListingContinuesAfterARemovedFile(t *testing.T) {
	g := newVersioned(t)
	no(t, g.store.putEmpty(t.Context(), "k"))
	id, marker := g.change(200, "PUT", "k", ""), g.change(204, "DELETE", "k", "")
	no(t, g.store.putEmpty(t.Context(), "k"))
	var page struct{ NextVersionIdMarker string }
	no(t, xml.Unmarshal(g.want(200, "", requestOf("alice", "GET", "/alice?versions&max-keys=1", "")).Body.Bytes(), &page))
	no(t, g.store.Unlink(fs.Root, "k"))
	got := g.versions("key-marker=k&version-id-marker=" + page.NextVersionIdMarker)
	if want := []string{"k " + marker + "!*", "k " + id, "k null"}; !slices.Equal(got, want) {
		t.Errorf("the next page is %q, want %q", got, want)
	}
}

func TestExistingBucketDoesNotPassForALockedOne(t *testing.T) {
	newGuarded(t).want(409, "InvalidBucketState", requestOf("alice", "PUT", "/alice", "", "X-Amz-Bucket-Object-Lock-Enabled", "true"))
}

func TestVersionPageCostsTheSame(t *testing.T) {
	tiertest.Standard(t)
	const few, many = 100, 2000
	for name, c := range map[string]struct {
		key     func(n int) string
		deleted bool
		query   string
	}{
		"one key":      {func(int) string { return "k" }, false, ""},
		"many keys":    {func(n int) string { return fmt.Sprintf("k%05d", n) }, false, "&key-marker=k00040"},
		"deleted keys": {func(n int) string { return fmt.Sprintf("k%05d", n) }, true, "&key-marker=k00040"},
		"prefixes":     {func(n int) string { return fmt.Sprintf("d%02d/%05d", n%25, n) }, false, "&delimiter=/"},
	} {
		t.Run(name, func(t *testing.T) {
			g, stored := newVersioned(t), 0
			steps := func(count int) int64 {
				for ; stored < count; stored++ {
					if g.change(200, "PUT", c.key(stored), ""); c.deleted {
						g.change(204, "DELETE", c.key(stored), "")
					}
				}
				fewest := int64(math.MaxInt64)
				for range 5 { // The first reads the inodes, and background work counts too.
					before := g.store.IndexSteps()
					g.want(200, "<IsTruncated>true<", requestOf("alice", "GET", "/alice?versions&max-keys=20"+c.query, ""))
					fewest = min(fewest, g.store.IndexSteps()-before)
				}
				return fewest
			}
			small, large := steps(few), steps(many)
			t.Logf("a page takes %d steps after %d puts, and %d after %d", small, few, large, many)
			if large > 2*small { // A directory is read in batches, which the few do not fill.
				t.Error("the cost grows with the bucket")
			}
		})
	}
}

func TestUsersLockForAYear(t *testing.T) {
	g := newVersioned(t)
	g.change(200, "PUT", "?object-lock", lockRule("COMPLIANCE", 366))
	g.change(200, "PUT", "?object-lock", lockRule("GOVERNANCE", 367))
	g.change(400, "PUT", "?object-lock", lockRule("COMPLIANCE", 367))
	long := []string{headerLockMode, "COMPLIANCE", headerLockUntil, inDays(367)}
	g.change(400, "PUT", "k", "", long...)
	g.want(200, "", requestOf("root", "PUT", "/alice/k", "", long...))
	g.gateway.LongestLock = func() time.Duration { return 400 * day }
	g.change(200, "PUT", "k", "", long...)
}
