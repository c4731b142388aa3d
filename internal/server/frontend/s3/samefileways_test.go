package s3_test

import (
	"errors"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// ways returns the ways for each row of the manual's table.
func ways() map[string][]way {
	return map[string][]way{
		"write on a mount; HTTP or WebDAV upload": {
			{name: "cp -p", do: (*scene).writeInPlace},
			{name: "PUT", do: func(s *scene) { s.asAlice("PUT", files.Address(s.to.bucket, s.key), contentsOf("sent")) }},
			{name: "WebDAV", do: func(s *scene) { s.asAlice("PUT", davAddress(s.to.bucket, s.key), contentsOf("sent")) }},
			{name: "PATCH", do: func(s *scene) { noError(s.t, s.tree().WritePiece(s.t.Context(), s.key, []byte("sent"), 0)) }},
		},
		"`atoll cp` from this machine":    {{name: "small", do: uploadLocal(0, false)}, {name: "in pieces", do: uploadLocal(files.PieceBytes, false)}},
		"`atoll cp -a` from this machine": {{name: "small", do: uploadLocal(0, true)}},
		"S3 upload":                       {{name: "PUT", do: (*scene).putObject}, {name: "multipart", do: (*scene).putParts}},
		"S3 upload to a new key":          {{name: "PUT", do: func(s *scene) { s.key += "2"; s.putObject() }}},
		"S3 tagging":                      {{name: "PUT", do: (*scene).tag}},
		"`chown`": {{name: "mount", do: func(s *scene) {
			s.onMount(s.to.bucket, s.key, func(m *fs.Client, a fs.Attr) error { return s.chown(m, a, "sent") })
		}}},
		"S3 copy": fromEverywhere("CopyObject", func(s *scene) { s.to.want(200, "PUT", s.key, "", "X-Amz-Copy-Source", s.from+"/"+s.source) }),
		"rename or link, also of a directory above": {
			{name: "rename", do: betweenDirs(func(m *fs.Client, _, from, to uint64) error { return m.Rename(from, "f", to, "f", 0) })},
			{name: "exchange", do: betweenDirs(func(m *fs.Client, top, _, _ uint64) error { return m.Rename(top, "to", top, "from", fs.RenameExchange) })},
			{name: "link", do: betweenDirs(func(m *fs.Client, _, from, to uint64) error {
				a, err := m.Lookup(from, "f")
				return errors.Join(err, m.Unlink(to, "f"), clienttest.ErrorOf(m.Link(a.Ino, to, "f")))
			})},
		},
		"`atoll cp`, `atoll mv` or WebDAV within the cluster": slices.Concat(
			fromEverywhere("cp", (*scene).copyDir), fromEverywhere("mv", (*scene).moveFile),
			fromEverywhere("COPY", davDir("COPY")), fromEverywhere("MOVE", davDir("MOVE")),
			[]way{{name: "to a bucket that S3 has not opened", do: func(s *scene) { s.switchToPlain("unopened"); s.enable(); s.copyDir() }}},
		),
		"the same to a new name in another file system, by a user who is no administrator": {
			{name: "COPY", from: "near", do: aliceAcross("COPY")}, {name: "MOVE", from: "far", do: aliceAcross("MOVE")},
		},
		"the same to a file system that has never been a bucket": {
			{name: "cp", do: func(s *scene) { s.switchToPlain("plain"); s.copyDir(); s.enable() }},
		},
		"restore of a path, a version or a remote copy; clone": {
			{name: "file", versioned: true, do: func(s *scene) { s.restorePath(s.key) }},
			{name: "directory", versioned: true, do: func(s *scene) { s.restorePath(path.Dir(s.key)) }},
			{name: "only the tags differ", do: func(s *scene) { s.key = s.source; s.snapshot(); s.tag(); s.restorePath(path.Dir(s.key)) }},
			{name: "version", versioned: true, alone: true, do: (*scene).restoreVersion},
			{name: "clone", versioned: true, do: (*scene).clone},
			{name: "remote copy", alone: true, do: (*scene).restoreCopy},
		},
		"snapshot; change of primary; restore of a path that finds the file unchanged": {
			{name: "restore", do: func(s *scene) { s.snapshot(); s.restorePath(path.Dir(s.key)) }},
			{name: "handover", alone: true, do: func(s *scene) { s.snapshot(); clienttest.Move(s.t, s.primary, s.to.bucket, s.gateway) }},
		},
		"expiry or deletion, then put back from the trash": {
			{name: "expiry", alone: true, do: throughTrash((*scene).expireNow)},
			{name: "deletion", alone: true, do: throughTrash(func(s *scene) { s.to.want(204, "DELETE", s.key, "") })},
		},
		"expiry of a directory's key": {{name: "expiry", isDir: true, do: (*scene).expireNow}},
	}
}

// fromEverywhere has the source in the same bucket, in another, and at another server.
func fromEverywhere(name string, do func(*scene)) (list []way) {
	for _, from := range []string{"shared", "near", "far"} {
		list = append(list, way{name: name + " from " + from, from: from, do: do})
	}
	return list
}

func davAddress(bucket, key string) string { return files.Prefix + bucket + "/" + key }

func (s *scene) tree() *files.Tree { return files.At(s.root.Do, s.to.bucket) }

func (s *scene) asAlice(method, address, body string, header ...string) {
	status, text := clienttest.Send(s.t, s.primary, "alice", method, address, body, header...)
	if status/100 != 2 {
		s.t.Fatalf("%s %s: %d %s", method, address, status, text)
	}
}

func (s *scene) writeInPlace() {
	s.onMount(s.to.bucket, s.key, func(m *fs.Client, a fs.Attr) error {
		err := m.Write(s.t.Context(), a.Ino, []byte("sent"), 0, false)
		return errors.Join(err, clienttest.ErrorOf(m.SetAttr(s.t.Context(), a.Ino, fs.Set{Fields: fs.SetMtime, Mtime: a.Mtime})))
	})
}

func uploadLocal(padding int, owners bool) func(*scene) {
	return func(s *scene) {
		local, longAgo := filepath.Join(s.t.TempDir(), "f"), time.Unix(1, 0)
		noError(s.t, errors.Join(os.WriteFile(local, []byte("sent"+strings.Repeat(" ", padding)), 0o600), os.Chtimes(local, longAgo, longAgo)))
		clienttest.Succeeds(s.t)(files.Upload(s.t.Context(), local, s.tree(), s.key, files.CopyOptions{Owners: owners}))
	}
}

func (s *scene) putObject() { s.to.want(200, "PUT", s.key, contentsOf("sent"), headersOf("sent")...) }

func (s *scene) putParts() {
	id := s.to.createUpload(s.key, headersOf("sent")...)
	s.to.want(200, "POST", s.key+"?uploadId="+id, completion(s.to.uploadPart(s.key, id, 1, contentsOf("sent"))))
}

func (s *scene) tag() {
	s.to.want(200, "PUT", s.key+"?tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>sent</Value></Tag></TagSet></Tagging>")
}

func betweenDirs(do func(m *fs.Client, top, from, to uint64) error) func(*scene) {
	return func(s *scene) {
		s.onMount(s.to.bucket, path.Dir(path.Dir(s.key)), func(m *fs.Client, top fs.Attr) error {
			from, fromErr := m.Lookup(top.Ino, "from")
			to, toErr := m.Lookup(top.Ino, "to")
			return errors.Join(fromErr, toErr, do(m, top.Ino, from.Ino, to.Ino))
		})
	}
}

func (s *scene) copyDir() {
	noError(s.t, files.At(s.root.Do, s.from).CopyTo(s.t.Context(), path.Dir(s.source), s.tree(), path.Dir(s.key)))
}

func (s *scene) moveFile() {
	noError(s.t, files.At(s.root.Do, s.from).MoveTo(s.t.Context(), s.source, s.tree(), s.key, true))
}

func davDir(method string) func(*scene) {
	return func(s *scene) {
		h := http.Header{"Destination": {davAddress(s.to.bucket, path.Dir(s.key))}}
		resp, err := s.root.Do(s.t.Context(), method, davAddress(s.from, path.Dir(s.source)), h, nil, 0)
		noError(s.t, err)
		noError(s.t, resp.Body.Close())
	}
}

func aliceAcross(method string) func(*scene) {
	return func(s *scene) {
		s.key += "2"
		s.asAlice(method, davAddress(s.from, s.source), "", "Destination", davAddress(s.to.bucket, s.key))
	}
}

// switchToPlain makes a new, open file system the destination.
func (s *scene) switchToPlain(name string) {
	s.createPlain(name)
	s.to = s.to.in(name)
	clienttest.Succeeds(s.t)(s.tree().Stat(s.t.Context(), ""))
}

func (s *scene) enable() {
	on := map[string]string{api.BucketProperty: api.BucketOn}
	clienttest.Succeeds(s.t)(s.root.Names.SetProperties(s.t.Context(), &atollv1.SetPropertiesRequest{Path: s.to.bucket, Properties: on}))
}

func (s *scene) versionName() string { return s.to.bucket + "@" + s.version }

func (s *scene) restorePath(p string) {
	noError(s.t, files.At(s.root.Do, s.versionName()).CopyTo(s.t.Context(), p, s.tree(), p))
}

func (s *scene) restoreVersion() {
	clienttest.Succeeds(s.t)(s.root.Versions.RestoreVersion(s.t.Context(), &atollv1.RestoreVersionRequest{Name: s.versionName()}))
}

func (s *scene) clone() {
	clienttest.Succeeds(s.t)(s.root.Versions.CloneVersion(s.t.Context(), &atollv1.CloneVersionRequest{Source: s.versionName(), Name: "clone"}))
	s.to = s.newKey(s.t, &atollv1.CreateAccessKeyRequest{}).in("clone")
}

func (s *scene) restoreCopy() {
	t, ctx, names := s.t, s.t.Context(), []string{s.to.bucket}
	store := &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}
	clienttest.Succeeds(t)(s.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: store}))
	awaitTask(t, s.root)(s.root.Remotes.CopyToRemote(ctx, &atollv1.CopyToRemoteRequest{Remote: store.Name, Media: names}))
	s.cluster = startEmpty(t, store)
	awaitTask(t, s.root)(s.root.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: store.Name, Copies: names}))
	s.to, s.key = s.newKey(t, &atollv1.CreateAccessKeyRequest{}).in(s.to.bucket), s.source
}

func (s *scene) expireNow() {
	s.setExpiry("<Date>1999-01-01T00:00:00Z</Date>")
	clienttest.Eventually(s.t, "the object expires", func() bool {
		r, err := s.to.do("HEAD", s.key, "")
		return err == nil && r.header.Get("Cache-Control") == ""
	})
	s.expireLater()
}

func throughTrash(remove func(*scene)) func(*scene) {
	return func(s *scene) {
		clienttest.Succeeds(s.t)(s.tree().SetTrash(s.t.Context(), 1))
		remove(s)
		s.to.want(404, "HEAD", s.key, "")
		for hour, err := range s.tree().List(s.t.Context(), fs.TrashDir, false) {
			noError(s.t, err)
			clienttest.Succeeds(s.t)(s.tree().PutBack(s.t.Context(), hour.Path))
		}
	}
}
