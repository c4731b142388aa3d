package objstore

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Store is a flat set of named objects. Names are paths of letters, digits, "-" and ".". What a
// successful Put or Delete did is durable, and seen by every later call of any process. Its
// methods may be called concurrently.
type Store interface {
	// Put stores an object whole or not at all. After an error it may have been stored.
	Put(ctx context.Context, name string, data []byte) error
	// Get reads from offset off until p is full or the object ends. It returns how many bytes it
	// read and the object's size, or atoll.ErrNotExist.
	Get(ctx context.Context, name string, off int64, p []byte) (n int, size int64, err error)
	// List calls fn, until it returns false, for the objects whose names have the prefix and sort
	// after after, in ascending order.
	List(ctx context.Context, prefix, after string, fn func(Object) bool) error
	// Delete removes an object. It is no error if there is none.
	Delete(ctx context.Context, name string) error
	// Close releases idle connections.
	Close() error
}

// TempPrefix begins the names of what an interrupted Put may leave. Old ones can be deleted.
const TempPrefix = "atoll-tmp/"

// Object is an entry of a listing.
type Object struct {
	Name string
	Size int64
	// Modified is when it was stored, by the store's clock.
	Modified time.Time
	// Archived says that its storage class is an archive. Get then fails with ErrArchived, except
	// while the store keeps a temporary readable copy.
	Archived bool
}

// ErrArchived means that an object exists, but cannot be read until it is retrieved from an archive.
var ErrArchived = fmt.Errorf("the object is archived; retrieve it with the store's own tools: %w", atoll.ErrIO)

// These errors are an S3 store's kinds of atoll.ErrDenied.
var (
	// ErrRefused means that the store does not accept the credentials, or not for this request.
	ErrRefused = fmt.Errorf("%w", atoll.ErrDenied)
	// ErrExpired means that the session token has expired, and Config.Reload has no other.
	ErrExpired = fmt.Errorf("the store's session token has expired: %w", atoll.ErrDenied)
	errLocked  = fmt.Errorf("the object is locked: %w", atoll.ErrDenied)
)

// Config says where a store is and how to reach it.
type Config struct {
	// Address is one of
	//   - /DIRECTORY or file:///DIRECTORY
	//   - https://HOST[:PORT]/BUCKET[/PREFIX], or the same with http
	//   - s3://BUCKET[/PREFIX], which is at Amazon in Region
	//
	// It holds no secret. The bucket, or the directory's parent, must exist.
	Address string
	// Region is the region that requests are signed for. By default the store is asked.
	Region string
	// Credentials sign the requests. S3 requires them.
	Credentials Credentials
	// Reload, if set, is asked for newer credentials when a request is refused. It is called concurrently.
	Reload func() (Credentials, error) `json:"-"`
	// VirtualHost sends requests to BUCKET.HOST. That is the default at Amazon, Google and Alibaba.
	VirtualHost bool
	// CA holds certificates in PEM that replace the system's roots.
	CA []byte
	// Proxy is the URL of an HTTP proxy. None is taken from the environment.
	Proxy string
	// Rate limits the bytes a second that all users of the Store send and receive; 0 is no limit.
	Rate int64
	// Timeout is how long a request may make no progress; 0 means a minute.
	Timeout time.Duration
	// Attempts is how often a request is tried; 0 means 10, which takes about a minute.
	Attempts int
	// Backoff is the pause before the first retry, which then doubles; 0 means 200 ms.
	Backoff time.Duration
}
