package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

const (
	s3Region  = "us-east-1"
	s3Bucket  = "bench"
	s3Clients = 16
	s3Page    = 1000
)

// objectStore is a client of each of a store's servers. Requests take turns at them.
type objectStore struct {
	name    string
	servers []*minio.Core
}

func newObjectStore(ctx context.Context, name string, addrs []string, key, secret string) (*objectStore, error) {
	s := &objectStore{name: name}
	for _, addr := range addrs {
		c, err := minio.NewCore(addr, &minio.Options{
			Creds: credentials.NewStaticV4(key, secret, ""), Region: s3Region, MaxRetries: 1, Transport: &http.Transport{MaxIdleConnsPerHost: 4 * s3Clients},
		})
		if err != nil {
			return nil, err
		}
		s.servers = append(s.servers, c)
	}
	err := untilOK(ctx, time.Minute, func(ctx context.Context) error {
		return s.servers[0].MakeBucket(ctx, s3Bucket, minio.MakeBucketOptions{})
	})
	for i := 0; i < len(addrs) && err == nil; i++ {
		err = untilOK(ctx, time.Minute, func(ctx context.Context) error { return s.put(ctx, int64(i), "ready", nil) })
	}
	if err != nil {
		return nil, fmt.Errorf("make a bucket at %s: %w", name, err)
	}
	return s, nil
}

func (s *objectStore) server(turn int64) *minio.Core { return s.servers[turn%int64(len(s.servers))] }

// put sends an unsigned payload, as clients do over TLS.
func (s *objectStore) put(ctx context.Context, turn int64, key string, data []byte) error {
	_, err := s.server(turn).PutObject(ctx, s3Bucket, key, bytes.NewReader(data), int64(len(data)), "", "", minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

func (s *objectStore) get(ctx context.Context, turn int64, key string, size int) error {
	body, _, _, err := s.server(turn).GetObject(ctx, s3Bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	n, err := io.Copy(io.Discard, body)
	if err == nil && n != int64(size) {
		err = fmt.Errorf("%s has %d bytes, not %d", key, n, size)
	}
	return err
}

// pageTime returns the mean time in milliseconds of a full page, from several places among the keys.
func (s *objectStore) pageTime(prefix string, key func(int64) string, count int64) (float64, error) {
	const pages = 9
	start := time.Now()
	for i := range int64(pages) {
		page, err := s.server(i).ListObjectsV2(s3Bucket, prefix, key(i*(count-s3Page-1)/pages), "", "", s3Page)
		if err != nil || len(page.Contents) != s3Page {
			return 0, fmt.Errorf("a page of %d keys at %s: %w", len(page.Contents), s.name, err)
		}
	}
	return micros(time.Since(start)) / 1e3 / pages, nil
}

func (b *versionsBench) startAtollS3(ctx context.Context, undo *cleanups) (*objectStore, *deployment, error) {
	d, err := b.deploy(ctx, layout{bin: b.bin, servers: 3, args: []string{"--s3", "127.0.0.1:0"}})
	if err != nil {
		return nil, nil, err
	}
	undo.add(d.remove)
	var addrs []string
	for _, server := range d.servers {
		status, err := server.client.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		if err != nil {
			return nil, nil, err
		}
		for _, p := range status.Processes {
			if p.Answering {
				addrs = append(addrs, p.S3)
			}
		}
	}
	key, err := d.primary().client.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{})
	if err != nil {
		return nil, nil, err
	}
	s, err := newObjectStore(ctx, "Atoll", addrs, key.Key.Id, key.Secret)
	return s, d, err
}

// callRate runs s3Clients clients, each at least once and until a time has passed. It returns the calls a second, and their number.
func callRate(ctx context.Context, during time.Duration, call func(ctx context.Context, n int64) error) (float64, int64, error) {
	g, ctx := errgroup.WithContext(ctx)
	var calls atomic.Int64
	start := time.Now()
	for range s3Clients {
		g.Go(func() (err error) {
			for first := true; err == nil && (first || time.Since(start) < during); first = false {
				err = call(ctx, calls.Add(1)-1)
			}
			return err
		})
	}
	err := g.Wait()
	return float64(calls.Load()) / time.Since(start).Seconds(), calls.Load(), err
}

// s3Peers compares PUT, GET and listing with MinIO and Garage.
func (b *versionsBench) s3Peers(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	own, _, err := b.startAtollS3(ctx, &undo)
	if err != nil {
		return err
	}
	stores := []*objectStore{own}
	for _, start := range []func(context.Context, *cleanups) (*objectStore, error){b.startMinIO, b.startGarage} {
		if s, err := start(ctx, &undo); errors.Is(err, errSkipped) {
			b.tell("%v", err)
		} else if err != nil {
			return err
		} else {
			stores = append(stores, s)
		}
	}
	for round := range b.rounds {
		for _, size := range []int{4 << 10, 64 << 20 / int(b.scale)} {
			data := make([]byte, size)
			rand.Read(data)
			for _, s := range stores {
				if err := b.measureObjects(ctx, s, round, data); err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
			}
		}
	}
	return nil
}

func (b *versionsBench) measureObjects(ctx context.Context, s *objectStore, round int, data []byte) error {
	what, unit, factor := "4 KiB", "/s", 1.0
	if len(data) > 4<<10 {
		what, unit, factor = fmt.Sprint(len(data)>>20, " MiB"), "MiB/s", float64(len(data))/(1<<20)
	}
	prefix := fmt.Sprint(round, "-", len(data), "/")
	key := func(n int64) string { return fmt.Sprintf("%s%08d", prefix, n) }
	rate, count, err := callRate(ctx, b.second, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n), data) })
	if err != nil {
		return err
	}
	b.table.add("PUT "+what+", "+s.name, unit, goal{}, rate*factor)
	if rate, _, err = callRate(ctx, b.second, func(ctx context.Context, n int64) error { return s.get(ctx, n, key(n*7919%count), len(data)) }); err != nil {
		return err
	}
	if b.table.add("GET "+what+", "+s.name, unit, goal{}, rate*factor); factor != 1 {
		return nil
	}
	missing := max(s3Page+100-count, 0)
	if err := inOrder(ctx, extent{count: missing}, s3Clients, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(count+n), data) }); err != nil {
		return err
	}
	took, err := s.pageTime(prefix, key, count+missing)
	b.table.add("page of 1,000 keys, "+s.name, "ms", goal{}, took)
	return err
}

// s3Listing measures a page among few and among many keys, in one directory and in directories of 100.
func (b *versionsBench) s3Listing(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	s, _, err := b.startAtollS3(ctx, &undo)
	if err != nil {
		return err
	}
	s.servers = s.servers[:1] // The primary fills the bucket fastest.
	for _, count := range []int64{10_000, 1_000_000 / b.scale} {
		for shape, format := range map[string]string{"flat": "%s%05d-%02d", "nested": "%s%05d/%02d"} {
			prefix := fmt.Sprint(shape, count, "/")
			key := func(n int64) string { return fmt.Sprintf(format, prefix, n/100, n%100) }
			if err := inOrder(ctx, extent{count: count}, 4*s3Clients, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n), nil) }); err != nil {
				return err
			}
			for range b.rounds {
				took, err := s.pageTime(prefix, key, count)
				if err != nil {
					return err
				}
				b.table.add(fmt.Sprintf("page among %d keys, %s", count, shape), "ms", goal{}, took)
			}
		}
	}
	return nil
}

// s3Uploads sends the parts of one upload 500 at a time, and completes it.
func (b *versionsBench) s3Uploads(ctx context.Context) (err error) {
	var undo cleanups
	defer undo.run(&err)
	s, d, err := b.startAtollS3(ctx, &undo)
	if err != nil {
		return err
	}
	data, parts := make([]byte, 5<<20), make([]minio.CompletePart, 1024/b.scale)
	rand.Read(data)
	id, err := s.server(0).NewMultipartUpload(ctx, s3Bucket, "large", minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	err = inOrder(ctx, extent{count: int64(len(parts))}, 500, func(ctx context.Context, n int64) error {
		part, err := s.server(n).PutObjectPart(ctx, s3Bucket, "large", id, int(n+1), bytes.NewReader(data), int64(len(data)), minio.PutObjectPartOptions{DisableContentSha256: true})
		parts[n] = minio.CompletePart{PartNumber: part.PartNumber, ETag: part.ETag}
		return err
	})
	if err != nil {
		return err
	}
	start := time.Now()
	if _, err := s.server(1).CompleteMultipartUpload(ctx, s3Bucket, "large", id, parts, minio.PutObjectOptions{}); err != nil {
		return err
	}
	b.table.add(fmt.Sprintf("complete %d parts of 5 MiB", len(parts)), "ms", goal{most: 1000}, micros(time.Since(start))/1e3)
	b.table.add("a server's peak memory, 500 uploads at once", "MiB", goal{}, max(memory(d.servers[0]), memory(d.servers[1]), memory(d.servers[2])))
	return nil
}
