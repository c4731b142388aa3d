package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7"
)

// startVersioned starts three servers, and returns clients of the primary for a plain bucket and for one with versioning.
func (b *versionsBench) startVersioned(ctx context.Context, undo *cleanups) (plain, versioned *objectStore, err error) {
	if plain, _, err = b.startAtollS3(ctx, undo); err != nil {
		return nil, nil, err
	}
	plain.servers = plain.servers[:1]
	versioned, err = plain.withVersioning(ctx, "versioned")
	return plain, versioned, err
}

// withVersioning returns a client for a new bucket with versioning.
func (s *objectStore) withVersioning(ctx context.Context, bucket string) (*objectStore, error) {
	other := *s
	other.bucket = bucket
	if err := s.server(0).MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return nil, err
	}
	return &other, s.server(0).EnableVersioning(ctx, bucket)
}

// s3VersionPages measures a page of ListObjectVersions in a bucket with a thousand versions, and in one with a million.
// Each key has ten.
func (b *versionsBench) s3VersionPages(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	plain, few, err := b.startVersioned(ctx, &undo)
	if err != nil {
		return err
	}
	many, err := plain.withVersioning(ctx, "many")
	if err != nil {
		return err
	}
	const perKey, pages = 10, 25
	key := func(n int64) string { return fmt.Sprintf("%05d/%02d", n/100, n%100) }
	buckets, keys := [2]*objectStore{few, many}, [2]int64{s3Page / perKey, max(1_000_000/b.scale, s3Page) / perKey}
	for i, s := range buckets {
		b.tell("store %d versions", keys[i]*perKey)
		if err := inOrder(ctx, extent{count: keys[i] * perKey}, 4*s3Clients, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n%keys[i]), nil) }); err != nil {
			return err
		}
	}
	if err := plain.awaitQuiet(ctx); err != nil {
		return err
	}
	for range b.rounds {
		var took [2]float64
		for i, s := range buckets {
			start := time.Now()
			for n := range int64(pages) {
				query := url.Values{"versions": {""}}
				if first := n * (keys[i] - keys[0]) / pages; first > 0 {
					query.Set("key-marker", key(first-1))
				}
				if err := s.fetchPage(ctx, n, query, "<Version>"); err != nil {
					return fmt.Errorf("list versions: %w", err)
				}
			}
			took[i] = ms(time.Since(start)) / pages
		}
		b.table.add(fmt.Sprintf("page among %d versions (beside: among %d)", keys[1]*perKey, s3Page), "ms", goal{}, took[1], took[0])
	}
	return nil
}

// s3VersionRates compares small PUTs and GETs with and without versioning. The PUTs replace a thousand keys in turn.
func (b *versionsBench) s3VersionRates(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	plain, versioned, err := b.startVersioned(ctx, &undo)
	if err != nil {
		return err
	}
	const keys = 1000
	data := make([]byte, page)
	rand.Read(data)
	key := func(n int64) string { return fmt.Sprintf("%08d", n*7919%keys) }
	for round := range b.rounds {
		var puts, gets [2]float64
		for _, i := range []int{round % 2, 1 - round%2} {
			s := []*objectStore{plain, versioned}[i]
			puts[i], _, err = callRate(ctx, keys, b.second, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n), data) })
			if err == nil {
				err = s.awaitQuiet(ctx)
			}
			if err == nil {
				gets[i], _, err = callRate(ctx, s3Clients, b.second, func(ctx context.Context, n int64) error { return s.get(ctx, n, key(n), page) })
			}
			if err != nil {
				return fmt.Errorf("bucket %s: %w", s.bucket, err)
			}
		}
		b.table.add("PUT of 4 KiB with versioning (beside: without)", "/s", goal{}, puts[1], puts[0])
		b.table.add("GET of 4 KiB with versioning (beside: without)", "/s", goal{}, gets[1], gets[0])
	}
	return nil
}
