package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// Keys makes and checks keys of volumes. A key is 32 characters, base32 of
//
//	u32 end, Unix time, big endian
//	16 bytes of HMAC-SHA256 over "atoll nbd 1\n", the medium's id, end, its owner,
//	and the stamp of the user whose key it is, if any (BindKeys)
//
// under a secret that all servers share, so that any gateway accepts it. It opens the volume and its versions until it
// expires, the volume gets another owner, or the secret is rotated because a server that knew it is no longer trusted.
type Keys struct{ secret atomic.Pointer[[]byte] }

// Load reads the current secret from the catalog.
func (k *Keys) Load(ctx context.Context, cat *catalog.Catalog) error {
	secret, err := cat.Secret(ctx, "nbd")
	if err == nil {
		k.secret.Store(&secret)
	}
	return err
}

// Reload reads the secret again, if it was loaded before.
func (k *Keys) Reload(ctx context.Context, cat *catalog.Catalog) error {
	if k.secret.Load() == nil {
		return nil
	}
	return k.Load(ctx, cat)
}

// KeyLife is how long a key opens a volume. Clients that live longer show a certificate, or ask the API again when they
// reconnect.
const KeyLife = 24 * time.Hour

const (
	keyMAC  = 16
	KeyText = 32
)

func keyEncoding() *base32.Encoding {
	return base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
}

// IsKey reports whether secret is a key rather than the ID of an import, which is shorter.
func IsKey(secret string) bool { return len(secret) == KeyText }

// Issue makes a key for a volume.
func (k *Keys) Issue(rec catalog.Medium, end time.Time) string { return k.issue(rec, end, "") }

func (k *Keys) issue(rec catalog.Medium, end time.Time, stamp string) string {
	at := binary.BigEndian.AppendUint32(nil, uint32(end.Unix()))
	return keyEncoding().EncodeToString(append(at, k.sum(rec, at, stamp)...))
}

func (k *Keys) sum(rec catalog.Medium, end []byte, stamp string) []byte {
	h := hmac.New(sha256.New, *k.secret.Load())
	fmt.Fprintf(h, "atoll nbd 1\n%v%s%s%s", rec.ID, end, rec.Owner, stamp)
	return h.Sum(nil)[:keyMAC]
}

// opens reports whether a key is one of the volume's and has not expired.
func (k *Keys) opens(rec catalog.Medium, key string, now time.Time, stamp string) bool {
	raw, err := keyEncoding().DecodeString(key)
	if err != nil || len(raw) != 4+keyMAC || k.secret.Load() == nil {
		return false
	}
	end := raw[:4]
	return hmac.Equal(raw[4:], k.sum(rec, end, stamp)) && now.Unix() < int64(binary.BigEndian.Uint32(end))
}
