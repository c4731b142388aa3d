package clienttest

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/route"
)

// OpenExport opens an NBD export at this server; it never forwards to another primary.
func OpenExport(ctx context.Context, s Server, name string) (nbd.Device, nbd.Info, error) {
	local, _, err := s.Env().Router.Open(ctx, route.Request{
		Credential: auth.Trusted(), Action: route.ActionFor(name), Kind: catalog.KindVolume, Name: name, Placement: route.OnlyHere,
	})
	if err != nil {
		return nil, nbd.Info{}, err
	}
	return local.Device, local.Info, nil
}

// OpenVolume opens a volume as the NBD gateway does.
func OpenVolume(t *testing.T, s Server, name string) nbd.Device {
	t.Helper()
	dev, _, err := OpenExport(t.Context(), s, name)
	if err != nil {
		t.Fatal(err)
	}
	return dev
}

// Fill writes n chunks of 64 KiB. The bytes of the first are 1, those of the second 2, and so on.
func Fill(t *testing.T, dev nbd.Device, n int, fua bool) {
	t.Helper()
	for i := range n {
		b := host.Alloc(64 << 10)
		for j := range b.Bytes() {
			b.Bytes()[j] = byte(i + 1)
		}
		err := dev.Write(t.Context(), b, b.Bytes(), int64(i)<<16, fua)
		b.Release()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Put writes n bytes of one value at off.
func Put(t *testing.T, dev nbd.Device, off int64, n int, value byte) {
	t.Helper()
	b := host.Alloc(n)
	defer b.Release()
	copy(b.Bytes(), bytes.Repeat([]byte{value}, n))
	if err := dev.Write(t.Context(), b, b.Bytes(), off, false); err != nil {
		t.Fatal(err)
	}
}

// ByteAt reads the byte at off.
func ByteAt(t *testing.T, dev nbd.Device, off int64) byte {
	t.Helper()
	p := make([]byte, atoll.BlockSize)
	if err := dev.Read(t.Context(), p, off); err != nil {
		t.Fatal(err)
	}
	return p[0]
}

// FillRandom fills p with pseudo-random bytes that depend only on i and seed.
func FillRandom(p []byte, i int, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, uint64(i)))
	for j := 0; j < len(p); j += 8 {
		v := rng.Uint64()
		for k := range 8 {
			p[j+k] = byte(v >> (8 * k))
		}
	}
}
