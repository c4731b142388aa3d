package crypt_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func hexOf(name string) string {
	secret := crypttest.Secret(name)
	return hex.EncodeToString(secret[:])
}

func encrypt(s crypt.Segment, block atoll.BlockNo, p []byte) []byte {
	out := make([]byte, len(p))
	s.Encrypter(block).XORKeyStream(out, p)
	return out
}

func segmentOf(ring *crypt.Keyring, medium atoll.MediumID, w crypt.Wrapped) crypt.Segment {
	return crypt.Segment{Key: must(ring.Unwrap(medium, w)), Salt: 7, Ordinal: 3}
}

// Any block can be decrypted alone, and each of key, salt, ordinal and block changes the key stream.
func TestKeyStreams(t *testing.T) {
	var ledger crypttest.Ledger
	ring, id := ledger.Keyring("a"), crypttest.Key("a").ID()
	s := segmentOf(ring, 1, must(ring.Generate(1, id)))
	plain := bytes.Repeat([]byte("12345678"), 3*atoll.BlockSize/8)
	const first = atoll.MaxSegmentBlocks - 3
	stored := encrypt(s, first, plain)
	for i := range 3 {
		p, sums := slices.Clone(stored[i*atoll.BlockSize:][:atoll.BlockSize]), []uint32{8}
		if s.Decrypt(atoll.BlockNo(first+i), p, sums); !bytes.Equal(p, plain[:atoll.BlockSize]) || sums[0] != 15 {
			t.Errorf("block %d alone: %x…, checksum %d", i, p[:8], sums[0])
		}
	}
	for _, other := range []crypt.Segment{
		{Key: s.Key, Salt: 8, Ordinal: 3}, {Key: s.Key, Salt: 7, Ordinal: 4}, segmentOf(ring, 1, must(ring.Generate(1, id))),
	} {
		encrypt(other, first, plain)
		encrypt(other, 0, plain)
	}
	if err := ledger.Err(); err != nil || ledger.Blocks() != 21 {
		t.Errorf("%d blocks: %v", ledger.Blocks(), err)
	}
	if encrypt(s, first+1, make([]byte, atoll.BlockSize)); ledger.Err() == nil {
		t.Error("the ledger does not see a place that was used twice")
	}
}

func TestNoAllocationsForEachBlock(t *testing.T) {
	ring := crypt.NewKeyring(crypttest.Key("a"))
	s := segmentOf(ring, 1, must(ring.Generate(1, ring.IDs()[0])))
	p := make([]byte, 64*atoll.BlockSize)
	if n := testing.AllocsPerRun(10, func() { s.Decrypt(1, p, nil) }); n > 2 {
		t.Errorf("%v allocations for 64 blocks", n)
	}
}

func TestWrapping(t *testing.T) {
	a, b := crypttest.Key("a"), crypttest.Key("b")
	both := crypt.NewKeyring(b, a)
	w := must(both.Generate(5, a.ID()))
	for what, ring := range map[string]*crypt.Keyring{"no keyring": nil, "another key": crypt.NewKeyring(b)} {
		_, err := ring.Unwrap(5, w)
		if !errors.Is(err, crypt.ErrKey) || errors.Is(err, atoll.ErrCorrupt) || !strings.Contains(err.Error(), string(a.ID())) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := both.Unwrap(6, w); !errors.Is(err, crypt.ErrKey) {
		t.Errorf("the key of another medium: %v", err)
	}
	for i := range w {
		changed := slices.Clone(w)
		changed[i] ^= 2
		if _, err := both.Unwrap(5, changed); err == nil {
			t.Errorf("byte %d changed unnoticed", i)
		}
	}

	// Rewrapping keeps the medium's key, so the data stay as they are.
	again, p := must(both.Rewrap(5, w, b.ID())), make([]byte, atoll.BlockSize)
	if again.KeyID() != b.ID() || !bytes.Equal(encrypt(segmentOf(crypt.NewKeyring(b), 5, again), 1, p), encrypt(segmentOf(both, 5, w), 1, p)) {
		t.Errorf("rewrapped with %s, or to another key", again.KeyID())
	}
	if bytes.Equal(again[16:28], must(both.Rewrap(5, w, b.ID()))[16:28]) {
		t.Error("two wrappings have one nonce")
	}
	both.Set([]*crypt.ClusterKey{b})
	if _, err := both.Unwrap(5, w); err != nil || !slices.Equal(both.IDs(), []crypt.KeyID{b.ID()}) {
		t.Errorf("after the source has dropped a key: %v, %v", both.IDs(), err)
	}
	if text := fmt.Sprintf("%v %+v %#v %x", a, a, must(both.Unwrap(5, w)), a); text != fmt.Sprintf("%s %[1]s (key) %[1]s", a.ID()) {
		t.Errorf("keys print as %s", text)
	}
}

func TestParseKeys(t *testing.T) {
	secret := crypttest.Secret("b")
	text := "\ufeff# keys\r\n\r\n  " + strings.ToUpper(hexOf("a")) + " \r\n" + base64.StdEncoding.EncodeToString(secret[:]) + "\n" + hexOf("a")
	keys, err := crypt.ParseKeys([]byte(text))
	if err != nil || len(keys) != 2 || keys[0].ID() != crypttest.Key("a").ID() || keys[1].ID() != crypttest.Key("b").ID() {
		t.Errorf("%v, %v", keys, err)
	}
	line, id := crypt.GenerateKey()
	if keys, err := crypt.ParseKeys([]byte(line)); err != nil || keys[0].ID() != id {
		t.Errorf("a generated key: %v, %v", keys, err)
	}
	many := ""
	for i := range 17 {
		many += hexOf(fmt.Sprint(i)) + "\n"
	}
	for text, want := range map[string]string{
		"": "no key", "# only\n": "no key", hexOf("a")[:62]: "line 1", hexOf("a") + "\n" + hexOf("a") + "00": "line 2",
		"correct horse battery staple": "line 1", many: "more than 16 keys", strings.Repeat("\n", 1<<17): "bytes",
	} {
		_, err := crypt.ParseKeys([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), hexOf("a")[:16]) {
			t.Errorf("%.20q: %v, want %q", text, err, want)
		}
	}
}

func TestSources(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "key"), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.WriteFile(file, []byte(hexOf("a")), 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	for _, s := range []crypt.Source{{File: file}, {Command: "cat " + link}} {
		if keys, err := s.Read(t.Context()); err != nil || keys[0].ID() != crypttest.Key("a").ID() {
			t.Errorf("%v: %v, %v", s, keys, err)
		}
	}
	for s, want := range map[crypt.Source]string{
		{File: file + "s"}: "no such file", {File: dir}: "directory", {File: "/dev/zero"}: "bytes", {Command: "true hidden"}: "no key",
		{Command: "cat " + file + "; echo sealed >&2; exit 3 # hidden"}: `exit status 3: "sealed"`,
	} {
		_, err := s.Read(t.Context())
		if !errors.Is(err, crypt.ErrKey) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") || strings.Contains(err.Error(), hexOf("a")) {
			t.Errorf("%v: %v, want %q", s, err, want)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := (crypt.Source{Command: "cat " + file}).Read(ended); !errors.Is(err, crypt.ErrKey) {
		t.Errorf("after the deadline: %v", err)
	}
	for _, path := range []string{file, link} {
		if err := (crypt.Source{File: path}).CheckOutside(dir+"2", dir); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%s inside %s: %v", path, dir, err)
		}
	}
	if err := (crypt.Source{File: file}).CheckOutside(dir[:len(dir)-1], filepath.Join(dir, "data")); err != nil {
		t.Errorf("beside the directories: %v", err)
	}
}

func FuzzParseKeys(f *testing.F) {
	f.Add([]byte("# a key\n" + hexOf("a") + "\n"))
	f.Add([]byte("\xff\xfea\x00"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := crypt.ParseKeys(text); (err == nil) != (len(keys) > 0) {
			t.Errorf("%d keys, %v", len(keys), err)
		}
	})
}

// Nothing but what the cluster key has wrapped is taken for a key.
func FuzzUnwrap(f *testing.F) {
	ring := crypt.NewKeyring(crypttest.Key("golden"))
	golden := must(os.ReadFile("../../medium/testdata/v1.wrapped"))
	f.Add(golden)
	f.Add(golden[:20])
	f.Fuzz(func(t *testing.T, p []byte) {
		_ = crypt.Wrapped(p).KeyID()
		if _, err := ring.Unwrap(0x0123456789abcdef, p); (err == nil) != bytes.Equal(p, golden) {
			t.Errorf("%x: %v", p, err)
		}
	})
}

func BenchmarkDecrypt(b *testing.B) {
	ring := crypt.NewKeyring(crypttest.Key("a"))
	s := segmentOf(ring, 1, must(ring.Generate(1, ring.IDs()[0])))
	for _, blocks := range []int{1, 256} {
		b.Run(fmt.Sprint(blocks), func(b *testing.B) {
			p := make([]byte, blocks*atoll.BlockSize)
			b.SetBytes(int64(len(p)))
			b.ReportAllocs()
			for b.Loop() {
				s.Decrypt(1, p, nil)
			}
		})
	}
}
