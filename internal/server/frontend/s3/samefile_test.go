package s3_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	attributesPage = "../../../../docs/reference/file-attributes.md"
	accessACL      = "system.posix_acl_access"
	defaultACL     = "system.posix_acl_default"
	day            = 24 * time.Hour
	ruleDays       = 30
)

// origins gives each word of the table its own user and mode. All other attributes spell the word.
var origins = map[string]struct{ uid, mode uint32 }{
	"source": {70001, 0o640}, "old": {70002, 0o660}, "default": {70003, 0o644}, "sent": {uint32(os.Getuid()), 0o600},
}

// Each operation in the manual's table is made by every way that leads to it, and each cell is compared with the result.
func TestWhatAFileKeeps(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	midnight := time.Now().Truncate(day).Add(2 * day) // Expiry is rounded to days, so the files are made just before one ends.
	virtualtest.RunAt(t, midnight.Add(-30*time.Second), func(t *testing.T) {
		columns, rows := readAttributesTable(t)
		c := startCluster(t)
		for _, name := range []string{"shared", "near"} {
			c.bucket(t, name)
			_, release := clienttest.Hold(t, c.primary, name)
			defer release()
		}
		c.createBucket(t, "far", "")
		_, release := clienttest.Hold(t, c.gateway, "far")
		defer release()

		var scenes []*scene
		all := ways()
		wantEqual(t, "the number of rows", len(rows), len(all))
		for _, row := range rows {
			if len(all[row[0]]) == 0 {
				t.Errorf("nothing tests the row %q", row[0])
			}
			for _, w := range all[row[0]] {
				scenes = append(scenes, c.newScene(t, len(scenes), w, row))
			}
		}
		if virtualtest.Active() {
			wantEqual(t, "the files being from before midnight", time.Now().Before(midnight), true)
			time.Sleep(time.Until(midnight) + time.Second)
		}
		for _, s := range scenes {
			s.do(s)
			got := s.observe(midnight)
			for i, column := range columns[1:] {
				if column != "age" || virtualtest.Active() {
					wantEqual(t, fmt.Sprintf("%s (%s): %s", s.row[0], s.name, column), got[column], s.row[i+1])
				}
			}
		}
		clienttest.CheckMedia(t, c.primary, "shared", "near")
	})
}

func readAttributesTable(t *testing.T) (columns []string, rows [][]string) {
	page, err := os.ReadFile(attributesPage)
	noError(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "| ") {
			rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
		}
	}
	return rows[0], rows[1:]
}

// way is one way to make an operation.
type way struct {
	name string
	do   func(*scene)
	from string // The source is in this bucket, or else in the destination's.
	// alone gives the scene its own bucket, and versioned puts the source into a version of the destination.
	alone, versioned bool
	isDir            bool
}

// scene has a source and an old file. A way may change to and key, where the result is looked for.
type scene struct {
	way
	*cluster
	t                    *testing.T
	row                  []string
	to                   client
	source, key, version string
}

func (c *cluster) newScene(t *testing.T, number int, w way, row []string) *scene {
	s := &scene{way: w, cluster: c, t: t, row: row, to: c.alice.in("shared")}
	s.source, s.key, s.version = fmt.Sprint(number, "/from/f"), fmt.Sprint(number, "/to/f"), fmt.Sprint("at-", number)
	if w.alone {
		s.to = c.bucket(t, fmt.Sprint("alone-", number))
	}
	if w.isDir {
		s.key += "/"
	}
	if w.versioned {
		s.source = s.key
	}
	s.from = cmp.Or(w.from, s.to.bucket)
	s.place("source", s.from, s.source)
	if w.versioned {
		s.snapshot()
	}
	s.place("old", s.to.bucket, s.key)
	s.onMount(s.to.bucket, path.Dir(path.Clean(s.key)), func(m *fs.Client, dir fs.Attr) error {
		return errors.Join(s.chown(m, dir, "default"), m.SetXattr(dir.Ino, defaultACL, aclFor("default"), 0))
	})
	return s
}

func (s *scene) snapshot() { clienttest.CreateVersion(s.t, s.root, s.version, s.to.bucket) }

// contentsOf returns contents of one length for all words, too long to lie in an inode.
func contentsOf(word string) string { return fmt.Sprintf("%-10000s", word) }

func headersOf(word string) []string {
	return []string{"Cache-Control", word, "Content-Encoding", word, "X-Amz-Meta-Mtime", word, "X-Amz-Tagging", "k=" + word}
}

// aclFor returns an ACL with a word's mode that names its user, and gives the owning group nothing.
func aclFor(word string) []byte {
	const owner, user, group, mask, other = 1, 2, 4, 16, 32
	le, o := binary.LittleEndian, origins[word]
	acl := le.AppendUint32(nil, 2)
	for _, e := range [][2]uint32{{owner, o.mode >> 6}, {user, 6}, {group, 0}, {mask, o.mode >> 3 & 7}, {other, o.mode & 7}} {
		acl = le.AppendUint32(le.AppendUint32(acl, e[0]|e[1]<<16), o.uid)
	}
	return acl
}

// place makes an object whose attributes all come from a word.
func (s *scene) place(word, bucket, key string) {
	contents := contentsOf(word)
	if strings.HasSuffix(key, "/") {
		contents = ""
	}
	s.to.in(bucket).want(200, "PUT", key, contents, headersOf(word)...)
	s.onMount(bucket, key, func(m *fs.Client, a fs.Attr) error {
		return errors.Join(s.chown(m, a, word), m.SetXattr(a.Ino, accessACL, aclFor(word), 0), m.SetXattr(a.Ino, "user.k", []byte(word), 0))
	})
}

func (s *scene) chown(m *fs.Client, a fs.Attr, word string) error {
	return clienttest.ErrorOf(m.SetAttr(s.t.Context(), a.Ino, fs.Set{Fields: fs.SetUID, UID: origins[word].uid}))
}

// onMount calls use with the client that a mount at the bucket's primary has.
func (s *scene) onMount(bucket, name string, use func(*fs.Client, fs.Attr) error) {
	s.t.Helper()
	at := s.primary
	if clienttest.IsOpen(s.gateway, bucket) {
		at = s.gateway
	}
	engine, release := clienttest.OpenEngine(s.t, at, catalog.KindFS, bucket)
	defer release()
	m := engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer m.Close()
	a, err := m.Walk(fs.Root, path.Clean(name))
	noError(s.t, err)
	noError(s.t, use(m, a))
}

func (s *scene) setExpiry(when string) {
	s.to.want(200, "PUT", "?lifecycle", "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>"+s.key+
		"</Prefix><Expiration>"+when+"</Expiration></Rule></LifecycleConfiguration>")
}

func (s *scene) expireLater() { s.setExpiry(fmt.Sprint("<Days>", ruleDays, "</Days>")) }

func (s *scene) createPlain(name string) {
	clienttest.Succeeds(s.t)(s.root.Volumes.CreateVolume(s.t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "fs", Owner: "alice"}))
}

// observe returns the word for each column.
func (s *scene) observe(midnight time.Time) map[string]string {
	s.expireLater()
	r := s.to.want(200, "GET", s.key, "")
	got := map[string]string{
		"contents": strings.TrimSpace(r.body), "S3 headers": r.header.Get("Cache-Control"), "S3 metadata": r.header.Get("X-Amz-Meta-Mtime"),
		"tags": s.to.want(200, "GET", s.key+"?tagging", "").field("Value"), "age": r.header.Get("X-Amz-Expiration"),
	}
	wantEqual(s.t, s.name+": Content-Encoding", r.header.Get("Content-Encoding"), got["S3 metadata"])
	if !s.isDir && s.name != "multipart" {
		wantEqual(s.t, s.name+": the ETag being the MD5", r.header.Get("Etag") == etagOf(r.body), got["S3 metadata"] != "")
	}
	for word, days := range map[string]time.Duration{"old": ruleDays, "restarts": ruleDays + 1} {
		if strings.Contains(got["age"], midnight.Add(days*day).UTC().Format("02 Jan 2006")) {
			got["age"] = word
		}
	}
	s.onMount(s.to.bucket, s.key, func(m *fs.Client, a fs.Attr) error {
		xattr, _ := m.GetXattr(a.Ino, "user.k")
		acl, _ := m.GetXattr(a.Ino, accessACL)
		got["xattrs"], got["ACL"], got["owner"], got["mode"] = string(xattr), fmt.Sprintf("%x", acl), fmt.Sprint(a.UID), fmt.Sprintf("%o", a.Mode)
		for word, o := range origins {
			userAndGroup := string(aclFor(word)[12:28])
			for column, is := range map[string]bool{"owner": a.UID == o.uid, "mode": a.Mode&0o7777 == o.mode, "ACL": strings.Contains(string(acl), userAndGroup)} {
				if is {
					got[column] = word
				}
			}
		}
		return nil
	})
	for column, word := range got {
		got[column] = cmp.Or(word, "none")
	}
	return got
}
