package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

const (
	s3Region  = "us-east-1"
	s3Bucket  = "bench"
	s3Clients = 16
	s3Page    = 1000
	s3Memory  = 320 // This is the least --memory, in MiB, that a server promises to keep to.
)

// objectStore is a client of each of a store's servers. Requests take turns at them.
type objectStore struct {
	name       string
	bucket     string
	servers    []*minio.Core
	pids       []int
	transport  *http.Transport
	sendBuffer int // If set, this limits the socket buffer of new connections.
}

// copyBuffers spare the client system calls, with which it would take processor time from the servers.
var copyBuffers = sync.Pool{New: func() any { return new([256 << 10]byte) }}

func copyInLargePieces(w io.Writer, r io.Reader) (int64, error) {
	buffer := copyBuffers.Get().(*[256 << 10]byte)
	defer copyBuffers.Put(buffer)
	return io.CopyBuffer(struct{ io.Writer }{w}, r, buffer[:]) // The wrapper hides ReadFrom, which has a small buffer of its own.
}

// uploadConn has the method by which net/http sends a request's body.
type uploadConn struct{ net.Conn }

func (c uploadConn) ReadFrom(r io.Reader) (int64, error) { return copyInLargePieces(c.Conn, r) }

func (s *objectStore) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	if s.sendBuffer > 0 {
		if err := conn.(*net.TCPConn).SetWriteBuffer(s.sendBuffer); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return uploadConn{conn}, nil
}

func newObjectStore(ctx context.Context, name string, addrs []string, pids []int, key, secret string) (*objectStore, error) {
	s := &objectStore{name: name, bucket: s3Bucket, pids: pids}
	s.transport = &http.Transport{
		DialContext: s.dial, MaxIdleConnsPerHost: 4 * s3Clients, ReadBufferSize: 16 << 10, ResponseHeaderTimeout: 2 * time.Minute,
		DisableCompression: true, // minio-go's own transport does not ask for gzip either.
	}
	for _, addr := range addrs {
		c, err := minio.NewCore(addr, &minio.Options{
			Creds: credentials.NewStaticV4(key, secret, ""), Region: s3Region, MaxRetries: 1, Transport: s.transport,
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

func (s *objectStore) server(index int64) *minio.Core { return s.servers[index%int64(len(s.servers))] }

// put sends an unsigned payload, as clients do over TLS.
func (s *objectStore) put(ctx context.Context, index int64, key string, data []byte) error {
	_, err := s.server(index).PutObject(ctx, s.bucket, key, bytes.NewReader(data), int64(len(data)), "", "", minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

func (s *objectStore) get(ctx context.Context, index int64, key string, size int) error {
	body, _, _, err := s.server(index).GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	n, err := copyInLargePieces(io.Discard, body)
	if err == nil && n != int64(size) {
		err = fmt.Errorf("%s has %d bytes, not %d", key, n, size)
	}
	return err
}

func (s *objectStore) list(ctx context.Context, index int64, prefix, after string) error {
	return s.fetchPage(ctx, index, url.Values{"list-type": {"2"}, "prefix": {prefix}, "start-after": {after}}, "<Contents>")
}

// fetchPage fetches a full page. It only counts the elements, because decoding the XML would take as long as the fastest servers do.
func (s *objectStore) fetchPage(ctx context.Context, index int64, query url.Values, element string) error {
	query.Set("max-keys", fmt.Sprint(s3Page))
	address, err := s.server(index).Presign(ctx, http.MethodGet, s.bucket, "", time.Minute, query)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return err
	}
	resp, err := s.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if n := bytes.Count(text, []byte(element)); err == nil && n != s3Page {
		err = fmt.Errorf("%s, with %d keys", resp.Status, n)
	}
	return err
}

// pageTime returns the mean time in milliseconds of a full page, from several places among the keys.
func (s *objectStore) pageTime(ctx context.Context, prefix string, key func(int64) string, count int64) (float64, error) {
	const pages = 9
	start := time.Now()
	for i := range int64(pages) {
		if err := s.list(ctx, i, prefix, key(i*(count-s3Page-1)/pages)); err != nil {
			return 0, fmt.Errorf("list at %s: %w", s.name, err)
		}
	}
	return micros(time.Since(start)) / 1e3 / pages, nil
}

func (b *versionsBench) startAtollS3(ctx context.Context, undo *cleanups, args ...string) (*objectStore, *deployment, error) {
	d, err := b.deploy(ctx, layout{bin: b.bin, servers: 3, args: append([]string{"--s3", "127.0.0.1:0"}, args...)})
	if err != nil {
		return nil, nil, err
	}
	undo.add(d.remove)
	undo.add(func() error { // Atoll leaves out a server that answers late. The figures are then not those of three replicas.
		for _, server := range d.servers {
			if short, err := server.gauge(ctx, "atoll_segment_short_total"); err == nil && short > 0 {
				fmt.Printf("Atoll wrote %.0f segments with fewer than three replicas at first\n", short)
			}
		}
		return nil
	})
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
	s, err := newObjectStore(ctx, "Atoll", addrs, d.pids(), key.Key.Id, key.Secret)
	return s, d, err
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
				took, err := s.pageTime(ctx, prefix, key, count)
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
	s, d, err := b.startAtollS3(ctx, &undo, "--memory", fmt.Sprint(s3Memory, "M"))
	if err != nil {
		return err
	}
	if err := s.awaitQuiet(ctx); err != nil {
		return err
	}
	// With 4 MiB each, the clients would use up the TCP memory of the servers' kernel, which then drops everyone's packets.
	s.sendBuffer = 64 << 10
	data, parts := make([]byte, 5<<20), make([]minio.CompletePart, 1024/b.scale)
	defer func() { // The peak also counts if the upload fails.
		var peak float64
		for i, server := range d.servers {
			own := memory(server)
			peak = max(peak, own)
			if own == 0 {
				err = errors.Join(err, fmt.Errorf("%s has ended", serverName(i)))
				return
			}
		}
		b.table.add(fmt.Sprintf("peak memory, %d uploads at once", min(len(parts), 500)), "MiB", goal{most: s3Memory}, peak)
	}()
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
		return fmt.Errorf("upload a part: %w", err)
	}
	start := time.Now()
	if _, err := s.server(1).CompleteMultipartUpload(ctx, s3Bucket, "large", id, parts, minio.PutObjectOptions{}); err != nil {
		return fmt.Errorf("complete the upload: %w", err)
	}
	b.table.add(fmt.Sprintf("complete %d parts of 5 MiB", len(parts)), "ms", goal{most: 1000}, micros(time.Since(start))/1e3)
	return nil
}
