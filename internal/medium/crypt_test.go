package medium_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Every test on a mediumtest.Cluster also fails if a key stream is used twice.

// encrypted runs a test on a cluster whose primaries have a key.
func encrypted(t *testing.T, nodes int, fn func(t *testing.T, c *mediumtest.Cluster)) {
	t.Helper()
	inBubble(t, nodes, func(t *testing.T, c *mediumtest.Cluster) {
		c.Encrypt()
		fn(t, c)
	})
}

// putMany puts the keys from 0 to n-1, each with the given value.
func (k *toy) putMany(t *testing.T, n, value uint64) map[uint64]uint64 {
	t.Helper()
	want := map[uint64]uint64{}
	for key := range n {
		must(t, k.put(key, value))
		want[key] = value
	}
	return want
}

func wantKeyError(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, crypt.ErrKey) || errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("%s: %v, want a key error", what, err)
	}
}

// Equal blocks of one page are stored differently each time, and no checksum of the plaintext is stored.
func TestDisksShowNoContents(t *testing.T) {
	encrypted(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		rec := o.Create("toy", 16)
		k := openToy(t, o, rec.ID)
		plain := block(0x6d61726b6572, 77)
		sums := map[uint32]bool{}
		for range 40 { // The writes span several segments.
			must(t, k.put(0x6d61726b6572, 77))
			at, sum := k.at[0x6d61726b6572], make([]uint32, 1)
			must(t, k.m.ReadSums(t.Context(), at.Ordinal(), at.Block(), make([]byte, atoll.BlockSize), sum))
			sums[sum[0]] = true
		}
		must(t, k.checkpoint())
		k.close(t)
		if len(sums) < 39 || c.Ledger.Blocks() != 40 {
			t.Errorf("%d checksums of %d blocks", len(sums), c.Ledger.Blocks())
		}
		secret := crypttest.Secret(mediumtest.KeyName)
		for what, text := range map[string][]byte{
			"plaintext": plain[32:64], "the medium's key": crypttest.MediumSecret(t, secret, rec.ID, rec.Key),
			"the cluster key": secret[:], "the wrapping key": crypttest.WrappingKey(t, secret),
			"the checksum of the plaintext": append(make([]byte, 32), binary.LittleEndian.AppendUint32(nil, segment.CRC(plain))...),
		} {
			if files := c.Holding(text); len(files) > 0 {
				t.Errorf("%s is in %v", what, files)
			}
		}
		if len(c.Holding([]byte(`"name":"toy"`))) == 0 { // Names stay visible, as SECURITY.md says. This also shows that the search works.
			t.Error("no note names the medium")
		}
		openToy(t, o, rec.ID).check(t, map[uint64]uint64{0x6d61726b6572: 77})
	})
}

// What is sent again after a failure is encrypted for its new place, and the caller's bytes stay.
func TestResendEncryptsAgain(t *testing.T) {
	encrypted(t, 4, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		want := k.putMany(t, 1, 1)
		copies, err := o.Nodes.List(t.Context(), k.m.Info().ID)
		must(t, err)
		synctest.Wait() // The medium's first note must not be the append that meets the dead node.
		c.Kill(copies[0].Node)
		buf := host.Alloc(atoll.BlockSize)
		defer buf.Release()
		copy(buf.Bytes(), block(1, 2))
		var e stream.Entry
		e.Add(segment.Record{Kind: kindPut, Blocks: 1, Key: 1, Aux: 2}, buf, buf.Bytes())
		must(t, k.m.Append(t.Context(), catalog.Hot, &e))
		if c.Ledger.Blocks() < 3 || e.Seg().Ordinal == k.at[0].Ordinal() || !bytes.Equal(buf.Bytes(), block(1, 2)) {
			t.Errorf("%d blocks encrypted, the last in segment %v; or the buffer was changed", c.Ledger.Blocks(), e.Seg())
		}
		sum := make([]uint32, 1)
		must(t, k.m.ReadSums(t.Context(), e.Seg().Ordinal, e.Block(0), make([]byte, atoll.BlockSize), sum))
		if sum[0] != e.CRC(0) {
			t.Errorf("checksum %08x, the entry says %08x", sum[0], e.CRC(0))
		}
		k.apply(1, 2, atoll.MakeLocation(e.Seg().Ordinal, e.Block(0), 0))
		want[1] = 2
		c.Restart(copies[0].Node)
		time.Sleep(5 * time.Second)
		k.check(t, want)
	})
}

// Entries that are encrypted, copied as they are, or without payload share a batch.
func TestMixedBatches(t *testing.T) {
	encrypted(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		m := o.Open(o.Create("toy", 256).ID)
		entries := make([]stream.Entry, 30)
		for i := range entries { // The entries wait for the first segment together.
			e := &entries[i]
			e.Verbatim = i%4 == 1
			for part := range i % 3 {
				e.Add(segment.Record{Kind: kindPut, Blocks: 1}, nil, block(uint64(i), uint64(part)))
			}
			e.Add(segment.Record{Kind: kindPut}, nil, nil)
			must(t, m.Submit(t.Context(), catalog.Bulk, e))
		}
		for i := range entries {
			e, p := &entries[i], make([]byte, atoll.BlockSize)
			must(t, e.Wait(t.Context()))
			for part := range i % 3 {
				if e.Verbatim {
					must(t, o.Nodes.Read(t.Context(), e.Seg(), e.Block(part), p))
				} else {
					must(t, m.Read(t.Context(), e.Seg().Ordinal, e.Block(part), p))
				}
				if !bytes.Equal(p, block(uint64(i), uint64(part))) {
					t.Errorf("entry %d, block %d is wrong", i, part)
				}
			}
		}
	})
}

// A cluster whose catalog and disks were rolled back writes other contents to the same places.
func TestRollbackRepeatsNoKeyStream(t *testing.T) {
	var ledger crypttest.Ledger
	var key crypt.Wrapped
	// The medium's first note races with the write, which so has three possible places.
	const lives = 4
	places := map[atoll.Location]bool{}
	for life := range lives {
		encrypted(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
			o := c.Owner("a")
			o.Keys = ledger.Keyring(mediumtest.KeyName)
			e, err := o.Catalog.EnableEncryption(t.Context(), o.Keys.IDs()[0])
			must(t, err)
			if key == nil {
				key, err = o.Keys.Generate(9, e.Key)
				must(t, err)
			}
			_, err = o.Catalog.CreateMedium(t.Context(), catalog.Medium{ID: 9, Name: "toy", Kind: catalog.KindDB, Size: atoll.MaxVolumeSize, Key: key, Policy: catalog.Policy{Segment: 16}})
			must(t, err)
			k := openToy(t, o, 9)
			k.check(t, k.putMany(t, 1, uint64(life)))
			places[k.at[0]] = true
		})
	}
	if err := ledger.Err(); err != nil || len(places) == lives || ledger.Blocks() != lives {
		t.Errorf("%d blocks at %v: %v", ledger.Blocks(), places, err)
	}
}

// Without its key a medium does not open, and nothing on the nodes changes; repair needs none.
func TestMissingKey(t *testing.T) {
	encrypted(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		rec := o.Create("toy", 16)
		k := openToy(t, o, rec.ID)
		want := k.putMany(t, 20, 1)
		must(t, k.checkpoint())
		c.Kill(3)
		must(t, k.put(20, 1))
		want[20] = 1
		o.Die()
		time.Sleep(atoll.LeaseTTL + time.Second)
		c.Restart(3)

		before, keyless := c.Files(), c.Owner("keyless")
		for what, ring := range map[string]*crypt.Keyring{"another key": c.Ledger.Keyring("other"), "no key": nil} {
			keyless.Keys = ring
			_, err := keyless.TryOpen(rec.ID)
			wantKeyError(t, "open with "+what, err)
			_, err = medium.OpenView(t.Context(), keyless.Options(), rec.ID, medium.VersionSpec{Last: true})
			wantKeyError(t, "view with "+what, err)
			_, err = medium.Create(t.Context(), keyless.Options(), catalog.Medium{Name: "new", Kind: catalog.KindDB, Size: atoll.MaxVolumeSize})
			wantKeyError(t, "create with "+what, err)
		}
		for name, p := range c.Files() {
			if !bytes.Equal(p, before[name]) {
				t.Errorf("%s has changed", name)
			}
		}
		keyless.Keys = nil
		if left, err := medium.Settle(t.Context(), keyless.Options(), rec.ID); left != 0 || err != nil {
			t.Errorf("settle without a key: %d left, %v", left, err)
		}
		openToy(t, c.Owner("b"), rec.ID).check(t, want)
	})
}

// A process with a key creates an encrypted medium or none, and so does any process of an encrypted cluster.
func TestNoSilentPlaintext(t *testing.T) {
	if os.Getenv("ATOLL_ENCRYPTED") != "" {
		tiertest.NotApplicable(t, "it begins with a cluster that is not encrypted")
	}
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, o, stale := t.Context(), c.Owner("a"), c.Owner("stale")
		o.Keys = c.Ledger.Keyring(mediumtest.KeyName)
		rec := catalog.Medium{Name: "toy", Kind: catalog.KindDB, Size: atoll.MaxVolumeSize}
		gateway, err := o.Catalog.OpenSession(ctx, catalog.Process{Host: "lacking", Roles: []string{"gateway"}})
		must(t, err)
		_, err = medium.Create(ctx, o.Options(), rec)
		if wantKeyError(t, "while a server lacks the key", err); !strings.Contains(fmt.Sprint(err), "lacking") {
			t.Errorf("the server is not named: %v", err)
		}
		must(t, gateway.SetKeys(ctx, o.Keys.IDs()))
		time.Sleep(time.Second)
		must(t, stale.Catalog.Close()) // This process misses the changes that follow.
		made, err := medium.Create(ctx, o.Options(), rec)
		if err != nil || !made.Encrypted() || made.Plaintext {
			t.Errorf("%+v, %v", made, err)
		}
		rec.Name = "other"
		if _, err := medium.Create(ctx, stale.Options(), rec); err == nil {
			t.Error("a process that does not know of the key has created a medium")
		}
		made.Key = nil
		if _, err := o.Catalog.UpdateMedium(ctx, made); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("an update that drops the key: %v", err)
		}
		must(t, gateway.Close(ctx))
	})
}

// A rotation may stop at any transaction. Afterwards the old key opens no medium, removed ones included.
func TestInterruptedRotation(t *testing.T) {
	for cut, whole := 1, false; !whole; cut++ {
		encrypted(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
			ctx, o := t.Context(), c.Owner("a")
			var ids []atoll.MediumID
			for i := range 3 {
				ids = append(ids, o.Create(fmt.Sprint("toy", i), 16).ID)
			}
			k := openToy(t, o, ids[0])
			want := k.putMany(t, 3, 1)
			must(t, medium.Delete(ctx, o.Options(), ids[2]))
			both, fresh := c.Ledger.Keyring("new", mediumtest.KeyName), c.Ledger.Keyring("new")

			c.SlowCatalog(time.Millisecond)
			first := c.Owner("first")
			short, cancel := context.WithTimeout(ctx, time.Duration(cut)*time.Millisecond+time.Microsecond)
			defer cancel()
			err := first.Catalog.BeginRotation(short, first.Catalog.State().Encryption, fresh.IDs()[0])
			if err == nil {
				_, err = first.Catalog.FinishRotation(short, both)
			}
			whole = err == nil
			first.Die()
			time.Sleep(time.Second)
			c.SlowCatalog(0)

			e := o.Catalog.State().Encryption
			must(t, o.Catalog.EachRecord(ctx, func(m catalog.Medium) error {
				if !slices.Contains(e.Needed(), m.Key.KeyID()) {
					t.Errorf("cut %d: %s is wrapped with %s, and servers are asked for %v", cut, m.Name, m.Key.KeyID(), e.Needed())
				}
				return nil
			}))
			if e.Key != fresh.IDs()[0] {
				must(t, o.Catalog.BeginRotation(ctx, e, fresh.IDs()[0]))
			}
			_, err = o.Catalog.FinishRotation(ctx, both)
			must(t, err)
			must(t, k.m.Update(ctx, func(m *catalog.Medium) { m.Owner = "ann" })) // Its primary brings no old key back.
			must(t, k.put(0, 1))
			k.close(t)
			for _, id := range ids {
				rec, err := o.Catalog.Medium(ctx, id)
				must(t, err)
				_, err = fresh.Unwrap(id, rec.Key)
				must(t, err)
				wantKeyError(t, "the old key", o.Options().CheckKey(rec))
			}
			if e := o.Catalog.State().Encryption; len(e.Former) > 0 {
				t.Errorf("cut %d: %+v", cut, e)
			}
			o.Keys = fresh
			openToy(t, o, ids[0]).check(t, want)
		})
		if cut > 100 || t.Failed() {
			t.Fatalf("stopped at cut %d", cut)
		}
	}
}

// A medium's key and salts can be recovered from the nodes alone, even if it got the key later and crashed.
func TestFindRecoversKeyAndSalts(t *testing.T) {
	for _, puts := range []uint64{1, 30} {
		inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
			ctx, o := t.Context(), c.Owner("a")
			rec := o.Create("toy", 16)
			k := openToy(t, o, rec.ID)
			k.putMany(t, puts, 1)
			k.close(t)
			c.Encrypt()
			o = c.Owner("b")
			k = openToy(t, o, rec.ID)
			must(t, k.m.StartEncrypting(ctx))
			want := k.putMany(t, puts, 2)
			c.StartAll(c.Blackout(nil, hosttest.LoseUnsynced))
			time.Sleep(atoll.LeaseTTL + time.Second)

			o = c.Owner("c")
			copies, err := o.Nodes.List(ctx, rec.ID)
			must(t, err)
			found, err := medium.Find(ctx, o.Nodes, rec.ID, 0, copies)
			must(t, err)
			if !bytes.Equal(found.Key, k.m.Info().Key) || found.Key == nil {
				t.Errorf("found the key %x", found.Key)
			}
			old, err := o.Catalog.Head(ctx, rec.ID)
			must(t, err)
			found.Head.Rev = old.Rev
			_, err = o.Catalog.SwapHead(ctx, found.Head)
			must(t, err)
			k = openToy(t, o, rec.ID)
			for _, u := range found.Head.Unsealed {
				if u.Seg.Ordinal == k.at[puts-1].Ordinal() && u.Salt == 0 {
					t.Errorf("found no salt of %v", u.Seg)
				}
			}
			k.check(t, want)
		})
	}
}

const goldenMedium = 0x0123456789abcdef

// writeGolden stores a segment with two blocks in its first batch, and the key of its medium.
func writeGolden(t *testing.T, c *mediumtest.Cluster) (wrapped, file []byte) {
	o := c.Owner("a")
	o.Keys = c.Ledger.Keyring("golden")
	rec, err := medium.Create(t.Context(), o.Options(), catalog.Medium{
		ID: goldenMedium, Name: "golden", Kind: catalog.KindDB, Size: atoll.MaxVolumeSize, Policy: catalog.Policy{Replicas: 1, Segment: 16},
	})
	must(t, err)
	var e stream.Entry
	e.Add(segment.Record{Kind: kindPut, Blocks: 2}, nil, append(block(1, 1), block(2, 2)...))
	must(t, o.Open(rec.ID).Append(t.Context(), catalog.Bulk, &e)) // The hot lane begins with a note.
	return rec.Key, c.Files()["1:segments/"+e.Seg().String()+".seg"][:3*atoll.BlockSize]
}

// The stored files, and what is written today, can be decrypted by docs/internals/formats.md and openssl.
func TestOpenSSLDecrypts(t *testing.T) {
	var wrapped, file []byte
	encrypted(t, 1, func(t *testing.T, c *mediumtest.Cluster) { wrapped, file = writeGolden(t, c) })
	if medium.Rewriting() {
		must(t, errors.Join(os.WriteFile("testdata/v1.wrapped", wrapped, 0o644), os.WriteFile("testdata/v1.encrypted", file, 0o644)))
	}
	if exec.Command("openssl", "kdf", "-help").Run() != nil {
		t.Skip("OpenSSL 3 is not installed")
	}
	openssl := func(in []byte, args ...string) []byte {
		cmd := exec.Command("openssl", args...)
		cmd.Stdin, cmd.Stderr = bytes.NewReader(in), t.Output()
		out, err := cmd.Output()
		must(t, err)
		return out
	}
	secret := crypttest.Secret("golden")
	derive := func(info, length string) []byte {
		return openssl(nil, "kdf", "-binary", "-keylen", length, "-kdfopt", "digest:SHA256", "-kdfopt", "hexkey:"+hex.EncodeToString(secret[:]), "-kdfopt", "info:"+info, "HKDF")
	}
	ctr := func(in, key []byte, counter string) []byte {
		return openssl(in, "enc", "-d", "-aes-256-ctr", "-K", hex.EncodeToString(key), "-iv", counter)
	}
	oldWrapped, err := os.ReadFile("testdata/v1.wrapped")
	must(t, err)
	oldFile, err := os.ReadFile("testdata/v1.encrypted")
	must(t, err)
	for _, g := range []struct{ wrapped, file []byte }{{oldWrapped, oldFile}, {wrapped, file}} {
		if head := append([]byte("ATMK\x01\x01\x00\x00"), derive("atoll key id 1", "8")...); !bytes.HasPrefix(g.wrapped, head) {
			t.Errorf("wrapped key %x, want it to begin with %x", g.wrapped, head)
		}
		key := ctr(g.wrapped[28:60], derive("atoll key wrap 1", "32"), fmt.Sprintf("%x00000002", g.wrapped[16:28]))
		salt, ordinal := binary.LittleEndian.Uint64(g.file[72:]), binary.LittleEndian.Uint32(g.file[24:])
		for n := 1; n <= 2; n++ {
			stored := g.file[n*4096:][:4096]
			if !bytes.Equal(ctr(stored, key, fmt.Sprintf("%016x%08x%08x", salt, ordinal, n*256)), block(uint64(n), uint64(n))) {
				t.Errorf("block %d does not decrypt", n)
			}
			if sum := binary.LittleEndian.Uint32(g.file[128+56+4*(n-1):]); sum != segment.CRC(stored) {
				t.Errorf("block %d has the checksum %08x, which is not the ciphertext's", n, sum)
			}
		}
	}
}
