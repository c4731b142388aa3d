package objstore

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// s3 keeps objects under a prefix of a bucket.
type s3 struct {
	client    *minio.Core
	transport *transport
	bucket    string
	prefix    string // prefix is empty or ends in a slash.
	config    Config

	credentials *renewable
	uploadLocks atomic.Pointer[uploadLocks]
}

func openS3(u *url.URL, c Config) (Store, error) {
	host, path := u.Host, strings.Trim(u.Path, "/")
	if u.Scheme == "s3" {
		host, path = "s3.amazonaws.com", strings.TrimSuffix(u.Host+"/"+path, "/")
	}
	bucket, prefix, _ := strings.Cut(path, "/")
	if err := s3utils.CheckValidBucketName(bucket); err != nil {
		return nil, fmt.Errorf("the address of the store: %v: %w", err, atoll.ErrInvalid)
	}
	if prefix != "" {
		prefix += "/"
		if p := "/" + prefix; len(p) > 512 || strings.Contains(p, "//") || strings.Contains(p, "/./") || strings.Contains(p, "/../") {
			return nil, fmt.Errorf(`the store's prefix is over 510 bytes long, or has a part that is empty, "." or "..": %w`, atoll.ErrInvalid)
		}
	}
	if err := c.Credentials.check(); err != nil {
		return nil, err
	}
	transport, err := newTransport(c)
	if err != nil {
		return nil, err
	}
	lookup := minio.BucketLookupAuto
	if c.VirtualHost {
		if net.ParseIP(u.Hostname()) != nil {
			return nil, fmt.Errorf("virtual-host style needs a host name, not an IP address: %w", atoll.ErrInvalid)
		}
		lookup = minio.BucketLookupDNS
	}
	keys := newRenewable(c)
	client, err := minio.NewCore(host, &minio.Options{
		Creds:        credentials.New(keys),
		BucketLookup: lookup,
		Secure:       u.Scheme != "http",
		Region:       c.Region,
		Transport:    transport,
		MaxRetries:   1, // s3.retry covers more: truncated bodies and malformed answers.
	})
	if err != nil {
		return nil, fmt.Errorf("the address of the store: %v: %w", err, atoll.ErrInvalid)
	}
	// By default minio-go turns Amazon's hosts into dual-stack ones, which a firewall may not allow.
	client.SetS3EnableDualstack(strings.Contains(host, ".dualstack."))
	return &s3{client: client, transport: transport, bucket: bucket, prefix: prefix, config: c, credentials: keys}, nil
}

// put stores an object, with a lock unless lockedUntil is zero.
func (s *s3) put(ctx context.Context, name string, data []byte, lockedUntil time.Time) error {
	o := minio.PutObjectOptions{DisableContentSha256: true} // The option only turns off the signature of each chunk.
	if !lockedUntil.IsZero() {
		o.Mode, o.RetainUntilDate = minio.Compliance, lockedUntil
	}
	sum := sha256.Sum256(data) // The sum is signed, so the server refuses a body that changed in transit.
	digest := md5.Sum(data)    // A bucket with Object Lock refuses uploads without Content-MD5.
	contentMD5 := base64.StdEncoding.EncodeToString(digest[:])
	return s.retry(ctx, "write", name, func() error {
		body := &borrowedReader{data: data}
		defer body.giveBack()
		info, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, body, int64(len(data)), contentMD5, hex.EncodeToString(sum[:]), o)
		if err == nil && info.ETag == "" {
			return errors.New("the answer has no ETag, so it is not from an S3 server")
		}
		return err
	})
}

// borrowedReader reads the caller's buffer only until giveBack. net/http may go on reading a
// request's body after it has returned the response.
type borrowedReader struct {
	mu   sync.Mutex
	data []byte
}

func (r *borrowedReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.data) == 0 {
		return 0, io.EOF
	}
	n := copy(p, r.data)
	r.data = r.data[n:]
	return n, nil
}

func (r *borrowedReader) giveBack() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.data = nil
}

func (s *s3) Get(ctx context.Context, name string, off int64, p []byte) (n int, size int64, err error) {
	if err := checkName(name); err != nil {
		return 0, 0, err
	}
	err = s.retry(ctx, "read", name, func() (err error) {
		n, size, err = s.get(ctx, s.prefix+name, "", off, p)
		return err
	})
	return n, size, err
}

// get reads a version of an object, or the current one for "".
func (s *s3) get(ctx context.Context, key, version string, off int64, p []byte) (int, int64, error) {
	o := minio.GetObjectOptions{VersionID: version}
	if err := o.SetRange(off, off+int64(max(len(p), 1))-1); err != nil {
		return 0, 0, err
	}
	body, info, header, err := s.client.GetObject(ctx, s.bucket, key, o)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		info, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{VersionID: version})
		if err == nil && info.Size > off {
			err = errors.New("the store refuses a range that the object has")
		}
		// An answer to HEAD has no body that shows who sent it, so the next attempt's GET decides.
		if minio.ToErrorResponse(err).StatusCode == http.StatusNotFound {
			err = errors.New("the store refuses a range of an object that it then does not find")
		}
		return 0, info.Size, err
	}
	if err != nil {
		return 0, 0, err
	}
	defer body.Close()
	first, size := int64(0), info.Size // These values apply if the server ignores the range.
	if r := header.Get("Content-Range"); r != "" {
		_, total, _ := strings.Cut(r, "/")
		if _, err := fmt.Sscanf(r, "bytes %d-", &first); err != nil {
			first = -1
		}
		if _, err := fmt.Sscanf(total, "%d", &size); err != nil {
			size = -1
		}
	}
	if first < 0 || first > off || size < 0 {
		return 0, 0, errors.New("the answer does not have the range that was asked for")
	}
	if off >= size {
		return 0, size, nil
	}
	if _, err := io.CopyN(io.Discard, body, off-first); err != nil {
		return 0, 0, err
	}
	n, err := io.ReadFull(body, p[:min(int64(len(p)), size-off)])
	return n, size, err
}

func (s *s3) List(ctx context.Context, prefix, after string, fn func(Object) bool) error {
	for done := false; !done; {
		err := s.retry(ctx, "list", prefix, func() error {
			began := after
			err := s.list(ctx, prefix, &after, fn)
			done = err == nil
			if after != began {
				return nil // The listing has made progress, so the rest gets all attempts again.
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// list passes on the objects that follow *after, and advances it.
func (s *s3) list(ctx context.Context, prefix string, after *string, fn func(Object) bool) error {
	// The deadline ends a listing of empty pages that never ends.
	ctx, cancel := context.WithTimeoutCause(ctx, 10*s.config.Timeout, errStalled)
	defer cancel()
	o := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, FetchOwner: new(bool)}
	if *after != "" {
		o.StartAfter = s.prefix + *after
	}
	for info := range s.client.ListObjectsIter(ctx, s.bucket, o) {
		if info.Err != nil {
			return cmp.Or(context.Cause(ctx), info.Err)
		}
		name := strings.TrimPrefix(info.Key, s.prefix)
		if name == "" || strings.HasSuffix(name, "/") { // This is a folder that some tool has made.
			continue
		}
		if !strings.HasPrefix(info.Key, o.Prefix) || name <= *after {
			return errors.New("the store's listing is not in ascending order")
		}
		*after = name
		if !fn(Object{Name: name, Size: info.Size, Modified: info.LastModified, Archived: isArchive(info.StorageClass)}) {
			return nil
		}
	}
	return context.Cause(ctx) // minio-go ends a listing silently when its context ends.
}

func isArchive(class string) bool { return class == "GLACIER" || class == "DEEP_ARCHIVE" }

func (s *s3) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	err := s.retry(ctx, "delete", name, func() error {
		return s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	})
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	return err
}

func (s *s3) Close() error {
	s.transport.base.CloseIdleConnections()
	return nil
}
