package mimei

import (
	"crypto/sha256"
	"math/rand/v2"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// What is said to be known of a file is what it has, whatever was written over it.
func TestPieces(t *testing.T) {
	tiertest.Standard(t)
	r := rand.New(rand.NewPCG(1, 2))
	for range 60 {
		k := &pieces{}
		var file []byte
		for range r.IntN(12) {
			pos, n := int64(r.IntN(4))*macPiece, 1+r.IntN(2*macPiece)
			if r.IntN(3) == 0 {
				pos += int64(r.IntN(100))
			}
			if r.IntN(2) == 0 {
				n = macPiece
			}
			p := make([]byte, n)
			p[0], p[n-1] = byte(r.Uint32()), byte(r.Uint32())
			if end := int(pos) + n; end > len(file) {
				file = append(file, make([]byte, end-len(file))...)
			}
			done := k.writing(p, pos)
			ok := r.IntN(8) > 0
			if ok {
				copy(file[pos:], p)
			} else { // nobody knows how much
				copy(file[pos:], p[:n/2])
			}
			done(ok)
		}
		for i := int64(0); i*macPiece < int64(len(file)); i++ {
			part := file[i*macPiece : min((i+1)*macPiece, int64(len(file)))]
			if sum, ok := k.sum(i, int64(len(part))); ok && sum != sha256.Sum256(part) {
				t.Fatalf("piece %d of %d bytes has another sum", i, len(file))
			}
		}
	}
	k := &pieces{}
	p := make([]byte, macPiece)
	first, second := k.writing(p, 0), k.writing(p, 0)
	second(true)
	first(true)
	if _, ok := k.sum(0, macPiece); ok {
		t.Error("it is not known who of two was the last")
	}
	k.writing(p, 0)(true)
	if _, ok := k.sum(0, macPiece); !ok {
		t.Error("a whole piece is not known")
	}
	k.forget()
	if _, ok := k.sum(0, macPiece); ok {
		t.Error("it was forgotten")
	}
}
