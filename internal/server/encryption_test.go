package server

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// refusedKey expects a server not to start, for want of the key of the given name.
func refusedKey(t *testing.T, cfg Config, source crypt.Source, needed string) {
	t.Helper()
	cfg.Key = source
	s, err := tryStart(t, &cfg, Options{})
	if err == nil {
		mustStop(t, s)
	}
	if !errors.Is(err, crypt.ErrKey) || !strings.Contains(err.Error(), string(crypttest.Key(needed).ID())) {
		t.Fatalf("start with %+v: %v", source, err)
	}
}

// marker is 32 bytes that compression leaves as they are.
func marker(what string) []byte {
	secret := crypttest.Secret("marker " + what)
	return []byte(hex.EncodeToString(secret[:16]))
}

// onDisks returns those of the texts that some file below the directories contains.
func onDisks(t *testing.T, texts map[string][]byte, dirs ...string) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, dir := range dirs {
		noError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			p, err := os.ReadFile(path)
			for what, text := range texts {
				if bytes.Contains(p, text) {
					found[what] = path
				}
			}
			return err
		}))
	}
	return found
}

// marked is a volume, a file system and a database that hold markers.
type marked struct {
	prefix string
	texts  map[string][]byte
}

func (m marked) names() []string {
	return []string{m.prefix + "volume", m.prefix + "fs", m.prefix + "db"}
}

func createMarked(t *testing.T, s *Server, prefix, redundancy string) marked {
	t.Helper()
	m := marked{prefix, map[string][]byte{}}
	for _, what := range []string{"page", "file name", "file", "key", "value"} {
		m.texts[prefix+what] = marker(prefix + what)
	}
	for kind, size := range map[string]int64{"volume": 16 << 20, "fs": 0, "db": 0} {
		_, err := s.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: prefix + kind, Kind: kind, SizeBytes: size, Redundancy: redundancy})
		noError(t, err)
	}
	dev := open(t, s, prefix+"volume")
	defer export.Release(dev)
	noError(t, dev.Write(t.Context(), nil, m.content("page"), 0, true))
	content := m.content("file")
	noError(t, files.At(client(t, s).Do, prefix+"fs").Put(t.Context(), string(m.texts[prefix+"file name"]), bytes.NewReader(content), int64(len(content)), files.Attrs{}))
	opened, err := s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, prefix+"db")
	noError(t, err)
	defer opened.Leave()
	noError(t, opened.Engine.(*db.DB).Update(t.Context(), func(tx *db.Tx) error {
		tx.Set(m.texts[prefix+"key"], db.Raw(m.texts[prefix+"value"]), false)
		filler := make([]byte, 512<<10) // A tiny medium is not worth encoding.
		_, _ = rand.NewChaCha8([32]byte{}).Read(filler)
		tx.Set([]byte("filler"), db.Raw(filler), false)
		return nil
	}))
	return m
}

func (m marked) content(what string) []byte { return bytes.Repeat(m.texts[m.prefix+what], 8192) }

func (m marked) verify(t *testing.T, s *Server) {
	t.Helper()
	dev, p := open(t, s, m.prefix+"volume"), m.content("page")
	defer export.Release(dev)
	clear(p)
	if noError(t, dev.Read(t.Context(), p, 0)); !bytes.Equal(p, m.content("page")) {
		t.Errorf("%svolume is wrong", m.prefix)
	}
	if text := get(t, s, "/fs/"+m.prefix+"fs/"+string(m.texts[m.prefix+"file name"])); text != string(m.content("file")) {
		t.Errorf("%sfs is wrong", m.prefix)
	}
	opened, err := s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, m.prefix+"db")
	noError(t, err)
	defer opened.Leave()
	noError(t, opened.Engine.(*db.DB).View(t.Context(), func(tx *db.Tx) error {
		v, err := tx.Get(m.texts[m.prefix+"key"])
		if !bytes.Equal(v.Text(), m.texts[m.prefix+"value"]) {
			t.Errorf("%sdb has %q", m.prefix, v.Text())
		}
		return err
	}))
}

// encodeAll compacts all data of a medium into coded segments.
func encodeAll(t *testing.T, s *Server, name string) {
	t.Helper()
	ctx := t.Context()
	rec, err := naming.Find(ctx, s.cat, name)
	noError(t, err)
	o, err := s.volumes.Acquire(ctx, rec)
	noError(t, err)
	defer o.Release()
	eventually(t, name+" is coded", func() bool {
		if o.Medium().Stats().Coded > 0 {
			return true
		}
		noError(t, errors.Join(o.Medium().Roll(ctx, catalog.Hot), o.Medium().Roll(ctx, catalog.Bulk), o.Volume().Checkpoint(ctx)))
		o.Volume().Reclaim()
		return false
	})
}

// After compaction, erasure coding and the repair of a disk by a server without the key, no
// file of any server and no backup has a marker or a key. Without a key, the same search finds them.
func TestEncryptedDisksTellNothing(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	ctx, dir := t.Context(), testDir(t)
	keyFile := writeKeys(t, filepath.Join(testDir(t), "key"), "old")
	cfg := testConfig(t, dir, "--disk-limit", "256M", "--roles", "controller,gateway")
	s := start(t, cfg, Options{})
	storeDir := testDir(t)
	args := []string{"--disk-limit", "256M", "--roles", "node", "--join", cfg.Listen, "--token", token(t, s, 0)}
	for i := range 4 {
		args = append(args, "--disk", filepath.Join(storeDir, "disks", fmt.Sprint(i)))
	}
	store := start(t, testConfig(t, storeDir, args...), Options{Faults: true})
	eventually(t, "nodes up", func() bool { return s.control.Manage.Policies.ActiveNodes() == 4 })
	plain := createMarked(t, s, "plain-", "replicas=2")
	mustStop(t, s)

	cfg.Key.File = keyFile
	s = start(t, cfg, Options{})
	eventually(t, "nodes up", func() bool { st, err := s.control.Cluster.GetStatus(ctx, nil); return err == nil && st.NodesUp == 4 })
	secret := createMarked(t, s, "secret-", "ec=2+1")
	for _, name := range secret.names() {
		encodeAll(t, s, name)
	}
	_, err := s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: 1, State: "draining"})
	noError(t, err)
	eventually(t, "node 1 is replaced", func() bool {
		n, moves := memberOf(s, 1)
		return n == 0 && moves == 0
	})
	secret.verify(t, s)
	if _, err := store.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x", SizeBytes: 1 << 20}); !errors.Is(err, crypt.ErrKey) {
		t.Errorf("create at a server without the key: %v", err)
	}

	cluster := crypttest.Secret("old")
	texts := map[string][]byte{"cluster key": cluster[:], "its text": []byte(hex.EncodeToString(cluster[:])), "wrapping key": crypttest.WrappingKey(t, cluster)}
	for _, name := range secret.names() {
		rec, err := s.cat.MediumByName(ctx, name)
		noError(t, err)
		texts["key of "+name] = crypttest.MediumSecret(t, cluster, rec.ID, rec.Key)
	}
	for _, m := range []marked{plain, secret} {
		for what, text := range m.texts {
			texts[what] = text
		}
	}
	var backup bytes.Buffer
	noError(t, s.membership.WriteBackup(ctx, &backup))
	mustStop(t, s)
	mustStop(t, store)
	noError(t, os.WriteFile(filepath.Join(dir, "backup"), backup.Bytes(), 0o600))
	found := onDisks(t, texts, dir, storeDir)
	for what := range texts {
		if _, wanted := plain.texts[what]; wanted != (found[what] != "") {
			t.Errorf("%s: found in %q", what, found[what])
		}
	}
}

func encryptMedium(t *testing.T, s *Server, name string) {
	t.Helper()
	task, err := s.control.Keys.EncryptVolume(t.Context(), &atollv1.EncryptVolumeRequest{Name: name})
	noError(t, err)
	eventually(t, name+" is encrypted", func() bool {
		r, err := client(t, s).Tasks.GetTask(t.Context(), &atollv1.GetTaskRequest{Id: task.Id})
		if noError(t, err); r.State == api.TaskFailed {
			t.Fatal(r.Error)
		}
		return r.State == api.TaskDone
	})
	if v, err := s.control.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: name}); err != nil || v.Encryption != api.EncryptionOn {
		t.Fatalf("%s: encryption %q, %v", name, v.GetEncryption(), err)
	}
}

func wantEncryption(t *testing.T, s *Server, state string, plaintext int32) {
	t.Helper()
	eventually(t, "encryption is "+state, func() bool {
		st, err := s.control.Cluster.GetStatus(t.Context(), nil)
		return err == nil && st.Encryption.GetState() == state && st.Encryption.PlaintextMedia == plaintext
	})
}

// A cluster gets a key one server at a time, its media are encrypted, and the key is rotated.
// Then its controller is lost, and the only backup is from before all that.
func TestEncryptionLifeCycle(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	ctx, keys := t.Context(), testDir(t)
	firstKeys, secondKeys := writeKeys(t, filepath.Join(keys, "first"), "old"), writeKeys(t, filepath.Join(keys, "second"), "old")
	cfg := testConfig(t, testDir(t), "--roles", "controller,gateway")
	first := start(t, cfg, Options{})
	join := func(roles string) *Config {
		return testConfig(t, testDir(t), "--disk-limit", "256M", "--roles", roles, "--join", cfg.Listen, "--token", token(t, first, 0))
	}
	second := start(t, join("node,gateway"), Options{})
	eventually(t, "nodes up", func() bool { return second.control.Manage.Policies.ActiveNodes() == 3 })
	before := createMarked(t, second, "before-", "")
	var backup bytes.Buffer
	noError(t, first.membership.WriteBackup(ctx, &backup))
	wantEncryption(t, first, api.EncryptionOff, 3)

	mustStop(t, second)
	second.cfg.Key.Command = "cat " + secondKeys
	second = start(t, second.cfg, Options{})
	wantEncryption(t, first, api.EncryptionPending, 3)
	if _, err := second.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "early", SizeBytes: 1 << 20}); !errors.Is(err, crypt.ErrKey) {
		t.Errorf("create while a server lacks the key: %v", err)
	}
	mustStop(t, first)
	cfg.Key.File = firstKeys
	first = start(t, cfg, Options{})
	wantEncryption(t, second, api.EncryptionOn, 3)
	eventually(t, "both servers and the nodes are there", func() bool {
		st, err := first.control.Cluster.GetStatus(ctx, nil)
		return err == nil && st.NodesUp == 3 && len(st.Processes) == 2 && second.session().Valid()
	})
	for _, name := range before.names() {
		encryptMedium(t, second, name)
	}
	wantEncryption(t, first, api.EncryptionOn, 0)

	joining := join("gateway")
	refusedKey(t, *joining, crypt.Source{}, "old")
	refusedKey(t, *joining, crypt.Source{File: writeKeys(t, filepath.Join(keys, "wrong"), "wrong")}, "old")

	rotate := func() (*atollv1.RotateKeyResponse, error) {
		return first.control.Keys.RotateKey(ctx, &atollv1.RotateKeyRequest{})
	}
	want(t, errorOf(rotate()), atoll.ErrInvalid) // There is no new key.
	writeKeys(t, firstKeys, "new", "old")
	want(t, errorOf(rotate()), crypt.ErrKey) // The second server lacks the new key.
	writeKeys(t, secondKeys, "new")
	want(t, errorOf(rotate()), crypt.ErrKey) // The second server could not restart during the rotation.
	writeKeys(t, secondKeys, "new", "old")
	if r, err := rotate(); err != nil || r.KeyId != string(crypttest.Key("new").ID()) {
		t.Fatalf("rotate: %v, %v", r, err)
	}
	wantEncryption(t, second, api.EncryptionOn, 0)
	refusedKey(t, *joining, crypt.Source{File: writeKeys(t, filepath.Join(keys, "stale"), "old")}, "new")
	after := createMarked(t, second, "after-", "")

	mustStop(t, second)
	joining.Key.File = writeKeys(t, filepath.Join(keys, "new"), "new")
	second.cfg.Key = joining.Key
	second = start(t, second.cfg, Options{})
	third := start(t, joining, Options{})
	eventually(t, "nodes up", func() bool {
		st, err := second.control.Cluster.GetStatus(ctx, nil)
		return err == nil && st.NodesUp == 3
	})
	mustStop(t, third)
	mustStop(t, first)
	again := testConfig(t, testDir(t), "--roles", "controller,gateway", "--key-file", firstKeys)
	again.Listen = cfg.Listen
	_, err := Restore(ctx, again, Options{Log: testLog(t), Version: "test"}, &backup)
	noError(t, err)
	mustStop(t, second)
	restored := start(t, again, Options{})
	start(t, second.cfg, Options{})
	eventually(t, "compared with the nodes", func() bool { return restored.cat.State().Restored == nil })
	before.verify(t, restored)
	after.verify(t, restored)
}

func TestKeyFileRefusals(t *testing.T) {
	dir, disk := testDir(t), testDir(t)
	for _, path := range []string{filepath.Join(dir, "key"), filepath.Join(disk, "key")} {
		cfg := testConfig(t, dir, "--disk", disk, "--key-file", writeKeys(t, path, "a"))
		_, err := Start(t.Context(), cfg, Options{Log: testLog(t)})
		want(t, err, atoll.ErrInvalid)
		want(t, cfg.CheckStart(), atoll.ErrInvalid)
	}
	want(t, testConfig(t, dir, "--key-file", filepath.Join(disk, "none")).CheckStart(), crypt.ErrKey)
	want(t, errorOf(load(t, nil, "--key-file", "a", "--key-command", "b")), atoll.ErrInvalid)
	if text := fmt.Sprint(testConfig(t, dir, "--key-command", "vault -token hush").Settings()); strings.Contains(text, "hush") {
		t.Error("the settings show the key command")
	}
}
