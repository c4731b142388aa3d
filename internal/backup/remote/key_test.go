package remote

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestKeyText(t *testing.T) {
	key := must(GenerateKey())(t)
	for _, text := range []string{key.Secret(), "\ufeff# created: today\r\n\r\n " + key.Secret() + " \r\n"} {
		if got := must(ParseKey(text))(t); got.Secret() != key.Secret() {
			t.Errorf("%q gives another key", text)
		}
	}
	for _, text := range []string{"", "hunter2", key.Secret()[:70], key.Secret() + "\n" + testKeyText} {
		_, err := ParseKey(text)
		if wantError(t, err, atoll.ErrInvalid); strings.Contains(err.Error(), key.Secret()[20:40]) {
			t.Errorf("the error shows the key: %v", err)
		}
	}
	o := Options{Key: key}
	if shown := fmt.Sprintf("%v %+v %#v %s", o, o, *key, must(json.Marshal(o))(t)); strings.Contains(shown, key.Secret()[20:40]) || !strings.Contains(shown, key.Fingerprint()) {
		t.Errorf("shown as %s", shown)
	}
}

func TestOpen(t *testing.T) {
	ctx, key, other := t.Context(), testKey(t), must(GenerateKey())(t)
	open := func(store *memory, o Options) error {
		_, err := Open(ctx, store, o)
		return err
	}
	encrypted, plain, v := newMemory(), newMemory(), firstVersion(2)
	wantError(t, open(plain, Options{Key: key}), atoll.ErrNotExist)
	wantError(t, open(plain, Options{Create: true}), atoll.ErrInvalid)
	wantError(t, open(plain, Options{Key: key, Plaintext: true}), atoll.ErrInvalid)
	wantError(t, open(plain, Options{Key: key, Memory: MinMemory - 1}), atoll.ErrInvalid)
	r := create(t, encrypted, key)
	copyOf(t, r, v)
	copyOf(t, create(t, plain, nil), v)
	for _, harm := range []func(*memory){
		func(*memory) {},
		func(m *memory) { flip(m, storeMarker, 3) },
		func(m *memory) { delete(m.objects, storeMarker) },
	} {
		harm(encrypted)
		harm(plain)
		for _, create := range []bool{false, true} {
			wantError(t, open(encrypted, Options{Key: other, Create: create}), atoll.ErrIdentity)
			wantError(t, open(encrypted, Options{Plaintext: true, Create: create}), atoll.ErrIdentity)
			wantError(t, open(plain, Options{Key: key, Create: create}), atoll.ErrIdentity)
		}
		check(t, allRestore(must(Open(ctx, encrypted, Options{Key: key, Memory: MinMemory}))(t), v.history))
	}

	// A store that is replaced or emptied while it is open is neither written to nor listed as empty.
	for store, kind := range map[*memory]error{plain: atoll.ErrIdentity, newMemory(): atoll.ErrNotExist} {
		before := store.size("")
		_, err := r.on(store).Copy(ctx, v, v.options())
		wantError(t, err, kind)
		_, err = r.on(store).Verify(ctx, VerifyOptions{})
		if wantError(t, err, kind); store.size("") != before {
			t.Error("it was written to")
		}
	}

	newer := must(r.sealer.seal(kindMarker, storeMarker, nil))(t)
	newer[8]++
	binary.LittleEndian.PutUint32(newer[24:], checksum(newer[:24]))
	encrypted.set(storeMarker, newer)
	wantError(t, open(encrypted, Options{Key: key, Create: true}), atoll.ErrVersion)
}

// The store can write plaintext, and age files if it learns the recipient. Neither passes.
func TestForgedReferences(t *testing.T) {
	store, v := newMemory(), firstVersion(2)
	r := create(t, store, testKey(t))
	id := copyOf(t, r, v).ID
	name := store.names(refsPrefix)[0]
	withRecipient := *r.sealer
	withRecipient.envelopeKey = make([]byte, 32)
	for _, forger := range []*sealer{newSealer(nil), &withRecipient} {
		store.set(name, must(forger.seal(kindReference, name, []byte(`{"size": 8192}`)))(t))
		wantError(t, restores(r, id, v), atoll.ErrCorrupt)
	}
}

func TestEncryptedStoreShowsNothing(t *testing.T) {
	v, page := firstVersion(3), make([]byte, PageSize)
	fillPage(page, v.seeds[1])
	metadata := base64.StdEncoding.EncodeToString(v.options().Metadata)
	for _, key := range []*Key{nil, testKey(t)} {
		store := newMemory()
		copyOf(t, create(t, store, key), v)
		var all []byte
		for name, data := range store.objects {
			all = append(append(all, name...), data...)
		}
		for _, secret := range []string{testMedium, metadata, string(page[:16])} {
			if bytes.Contains(all, []byte(secret)) != (key == nil) {
				t.Errorf("key %v: %q", key, secret)
			}
		}
		if key != nil && (bytes.Contains(all, []byte(newSealer(nil).mediumDir(testMedium))) || bytes.Contains(all, []byte(key.Secret()))) {
			t.Error("the store shows the key, or a name that can be guessed")
		}
	}
}
