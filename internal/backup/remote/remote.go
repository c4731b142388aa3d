package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// These constants say how Options.Memory is spent.
const (
	// workerMemory is a pack, the pages that are being added to it, and zstd's tables.
	workerMemory = 12 << 20
	// indexMemory is for the blocks of open runs, and batches of extents or of packs.
	indexMemory = 12 << 20
	maxWorkers  = 16
	// batchPacks is how many packs an operation tracks at a time, with about 600 bytes for each.
	batchPacks = 12_000
	// smallRequests is how many small objects are read or deleted at a time.
	smallRequests = 8
)

// Options configure Open.
type Options struct {
	// Key encrypts and authenticates everything. Exactly one of Key and Plaintext must be set.
	Key       *Key
	Plaintext bool
	// Create sets up an empty store, and checks that objects can be written, listed and deleted.
	Create bool
	// Memory bounds the buffers of each running operation, in bytes, and so its parallelism.
	Memory int64
	// Past says that the store is a result of AsOf. Anybody who could write to it may have added an object that
	// claims a later format, so such an object counts as damage.
	Past bool
}

// Remote is an opened store. Its methods may be called concurrently, from any number of processes.
type Remote struct {
	store   objstore.Store
	sealer  *sealer
	decoder *zstd.Decoder
	workers int
	created bool
	past    bool
	blocks  *blockCache // blocks is set only in the Remote with which a prune reads indexes.

	// Tests lower these.
	packPages, blockExtents, batchPacks, checkedPacks int
}

// Open checks the store and the key: ErrNotExist if the store was never set up, ErrIdentity for a
// wrong or missing key. The caller closes the store.
func Open(ctx context.Context, store objstore.Store, o Options) (*Remote, error) {
	if (o.Key == nil) != o.Plaintext {
		return nil, fmt.Errorf("a store needs either a key or the choice of plaintext: %w", atoll.ErrInvalid)
	}
	memory := cmp.Or(o.Memory, DefaultMemory)
	if memory < MinMemory {
		return nil, fmt.Errorf("copies need %d MiB of memory or more: %w", MinMemory>>20, atoll.ErrInvalid)
	}
	decoder, err := newDecoder()
	if err != nil {
		return nil, err
	}
	r := &Remote{
		store: store, sealer: newSealer(o.Key), decoder: decoder, past: o.Past,
		workers:   int(min((memory-indexMemory)/workerMemory, maxWorkers)),
		packPages: packPages, blockExtents: blockExtents, batchPacks: batchPacks, checkedPacks: checkedPacks,
	}
	err = r.identify(ctx)
	if o.Create && (err == nil || errors.Is(err, atoll.ErrNotExist)) {
		r.created = err != nil
		err = r.create(ctx)
	}
	if errors.Is(err, atoll.ErrNoSpace) && r.identify(ctx) == nil {
		err = nil // A full store has to be opened before anything can be deleted from it.
	}
	if err != nil {
		return nil, fmt.Errorf("open the store: %w", err)
	}
	return r, nil
}

// newDecoder returns a decoder of frames. Without a reader it starts no goroutine, and needs no Close.
func newDecoder() (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(4*frameBytes))
}

// Created reports whether Open found no store, and set up a new one.
func (r *Remote) Created() bool { return r.created }

// identify checks that the store is one of this key. If its marker is lost, any reference will do.
func (r *Remote) identify(ctx context.Context) error {
	_, _, err := r.readEnvelope(ctx, kindMarker, storeMarker, storeMarker, 0)
	if !isDamage(err) {
		return err
	}
	var names []string
	err = r.store.List(ctx, refsPrefix, "", func(o objstore.Object) bool {
		if _, ok := parseRef(o); ok {
			names = append(names, o.Name)
		}
		return len(names) < 16
	})
	if err != nil {
		return err
	}
	err = fmt.Errorf("nothing at this address was written by Atoll: %w", atoll.ErrNotExist)
	for _, name := range names {
		if _, _, err = r.readEnvelope(ctx, kindReference, name, name, 0); !isDamage(err) {
			break
		}
	}
	return err
}

// create tries each kind of request, and then writes the marker. All who have the key write an
// equivalent one, so they need not agree on who does.
func (r *Remote) create(ctx context.Context) error {
	probe, err := r.probe(ctx)
	if err != nil {
		return err
	}
	if probe.Name == "" {
		return fmt.Errorf("it does not list an object that it has just stored: %w", atoll.ErrUnsupported)
	}
	return r.put(ctx, kindMarker, storeMarker, nil)
}

// probe stores, lists and deletes an object, and returns what was listed, if anything.
func (r *Remote) probe(ctx context.Context) (listed objstore.Object, err error) {
	name := fmt.Sprintf("%s%016x", objstore.TempPrefix, newSession())
	if err := r.put(ctx, kindMarker, name, nil); err != nil {
		return listed, err
	}
	err = r.store.List(ctx, name, "", func(o objstore.Object) bool { listed = o; return true })
	return listed, cmp.Or(err, r.store.Delete(ctx, name))
}

// put stores an envelope.
func (r *Remote) put(ctx context.Context, kind objectKind, name string, body []byte) error {
	envelope, err := r.sealer.seal(kind, name, body)
	if err != nil {
		return err
	}
	return r.store.Put(ctx, name, envelope)
}

// get returns the body of an envelope, which probably has no more than guess bytes.
func (r *Remote) get(ctx context.Context, kind objectKind, name string, guess int) ([]byte, error) {
	body, _, err := r.getEnvelope(ctx, kind, name, name, guess)
	return body, err
}

// getEnvelope is readEnvelope within a store whose key is known to be right.
func (r *Remote) getEnvelope(ctx context.Context, kind objectKind, name, signedName string, guess int) ([]byte, int, error) {
	body, size, err := r.readEnvelope(ctx, kind, name, signedName, guess)
	if size < 0 && (errors.Is(err, atoll.ErrIdentity) || r.past && errors.Is(err, atoll.ErrVersion)) {
		err = fmt.Errorf("%v: %w", err, atoll.ErrCorrupt)
	}
	return body, size, err
}

// readEnvelope returns the body and the size of the envelope with which an object begins. The size
// is negative if the error is about the object's contents, not about reaching it.
func (r *Remote) readEnvelope(ctx context.Context, kind objectKind, name, signedName string, guess int) (body []byte, size int, err error) {
	for range 2 { // The object may have been damaged in transit.
		p := make([]byte, guess+4096)
		var n int
		if n, _, err = r.store.Get(ctx, name, 0, p); err != nil {
			return nil, 0, err
		}
		if size, err = r.sealer.envelopeSize(p[:n]); err == nil && size > n && n == len(p) {
			p = append(p, make([]byte, size-n)...)
			more, _, err := r.store.Get(ctx, name, int64(n), p[n:])
			if err != nil {
				return nil, 0, err
			}
			n += more
		}
		if body, err = r.sealer.open(kind, signedName, p[:n]); err == nil {
			return body, size, nil
		}
	}
	return nil, -1, fmt.Errorf("read %s: %w", name, err)
}

// exists reports whether the store has an object.
func (r *Remote) exists(ctx context.Context, name string) (bool, error) {
	_, _, err := r.store.Get(ctx, name, 0, make([]byte, 1))
	if errors.Is(err, atoll.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
