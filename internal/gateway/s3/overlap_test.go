package s3

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"hash"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

type slowHash struct{ hash.Hash }

func (h slowHash) Write(p []byte) (int, error) {
	time.Sleep(3 * time.Millisecond)
	return h.Hash.Write(p)
}

// readCounter counts the reads that are made, and takes a millisecond for each.
type readCounter struct {
	*bytes.Reader
	reads int
}

func (r *readCounter) Read(p []byte) (int, error) {
	r.reads++
	time.Sleep(time.Millisecond)
	return r.Reader.Read(p)
}

// An upload that exceeds a large buffer is read while MD5 works. No buffer is refilled before its hash is done.
func TestUploadIsReadWhileHashed(t *testing.T) {
	content := make([]byte, 8*largeBuffer)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	for _, size := range []int{largeBuffer, parallelHashing, 4 << 10} {
		synctest.Test(t, func(t *testing.T) {
			source := &readCounter{Reader: bytes.NewReader(content)}
			p := newPayload(source, int64(len(content)), maxUpload)
			p.md5 = slowHash{p.md5}
			var stored []byte
			begun := time.Now()
			err := p.consume(make([]byte, size), func(piece []byte, _ int64) error {
				stored = append(stored, piece...)
				return nil
			})
			if err != nil || !bytes.Equal(stored, content) || p.etag() != fmt.Sprintf("%x", md5.Sum(content)) {
				t.Fatalf("a buffer of %d bytes changes the content or its MD5: %v", size, err)
			}
			hashing := time.Duration(source.reads-1) * 3 * time.Millisecond
			if waited := time.Since(begun) - hashing; size == largeBuffer && waited != time.Millisecond {
				t.Errorf("MD5 has waited %v for reads, want only for the first", waited)
			}
		})
	}
}
