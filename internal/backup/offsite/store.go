package offsite

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/catalog"
)

// A call that a user waits for gives up on a store sooner than a job does.
const (
	callAttempts = 3
	callTimeout  = 15 * time.Second
)

// Store is an opened remote that keeps copies as objects.
type Store struct {
	*remote.Remote
	name    string
	objects objstore.Store
	bucket  objstore.Bucket // bucket is nil for a directory, and for a read-only remote.
}

// access says how a store is opened.
type access struct {
	create   bool
	count    func(float64) // count is given the size of each read. It may be nil.
	job      bool          // job selects the store's default timeout and attempts.
	memory   int64         // memory is the budget of each operation.
	rate     int64         // rate is this user's limit in bytes per second.
	throttle *qos.Throttle // throttle is shared with the other users. It may be nil.
}

// Open opens a store for a call that a user waits for.
func Open(ctx context.Context, rec catalog.Remote) (*Store, error) {
	return open(ctx, rec, access{memory: remote.MinMemory})
}

// Create is Open for a remote that is being added. It sets up an empty store, unless the remote
// is read-only.
func Create(ctx context.Context, rec catalog.Remote) (*Store, error) {
	return open(ctx, rec, access{create: !rec.ReadOnly, memory: remote.MinMemory})
}

func open(ctx context.Context, rec catalog.Remote, how access) (_ *Store, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("remote %q: %w", rec.Name, err)
		}
	}()
	if !rec.IsStore() {
		return nil, api.WithHint(fmt.Errorf("it is a cluster, not a store: %w", atoll.ErrInvalid), `a cluster receives mirrors: see "atoll mirror --help"`)
	}
	config, err := configOf(rec)
	if err != nil {
		return nil, err
	}
	config.Rate = how.rate
	if !how.job {
		config.Attempts, config.Timeout = callAttempts, callTimeout
	}
	opts := remote.Options{Plaintext: rec.KeyFile == "", Create: how.create, Memory: how.memory}
	if rec.KeyFile != "" {
		if opts.Key, err = parseFile("key file", rec.KeyFile, remote.ParseKey); err != nil {
			return nil, err
		}
	}
	objects, err := objstore.Open(config)
	if err != nil {
		return nil, err
	}
	bucket, _ := objects.(objstore.Bucket)
	if bucket != nil && !rec.AsOf.IsZero() {
		opts.Past = true
		if objects, err = remote.AsOf(bucket, rec.AsOf, opts.Key); err != nil {
			return nil, err
		}
	}
	objects = advised{objects, rec}
	if rec.ReadOnly {
		objects, bucket = readOnly{objects}, nil
	}
	if how.count != nil {
		objects = counted{objects, how.count}
	}
	if how.throttle != nil {
		objects = throttled{objects, how.throttle}
	}
	opened, err := remote.Open(ctx, objects, opts)
	if err != nil {
		_ = objects.Close() // Close only releases idle connections.
		return nil, withAdvice(rec, err)
	}
	return &Store{Remote: opened, name: rec.Name, objects: objects, bucket: bucket}, nil
}

// Close releases the connections.
func (s *Store) Close() { _ = s.objects.Close() }

// configOf reads the credentials and certificates that a record refers to.
func configOf(rec catalog.Remote) (c objstore.Config, err error) {
	c.Address, c.Region, c.Proxy, c.VirtualHost = rec.Address, rec.Region, rec.Proxy, rec.VirtualHost
	if rec.Kind != catalog.RemoteS3 {
		return c, nil
	}
	if rec.CAFile != "" {
		if c.CA, err = parseFile("CA file", rec.CAFile, func(text string) ([]byte, error) { return []byte(text), nil }); err != nil {
			return c, err
		}
	}
	if rec.CredentialsFile != "" {
		parse := func(text string) (objstore.Credentials, error) { return objstore.ParseCredentials(text, rec.Profile) }
		c.Reload = func() (objstore.Credentials, error) { return parseFile("credentials file", rec.CredentialsFile, parse) }
		c.Credentials, err = c.Reload()
		return c, err
	}
	c.Credentials, err = objstore.CredentialsFromEnv(os.Getenv)
	return c, api.WithHint(err, "name a file with --credentials-file, or start every server with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
}

// parseFile reads a file on this server.
func parseFile[T any](what, path string, parse func(string) (T, error)) (parsed T, err error) {
	const hint = "the servers read it, not this command: put it at this path on every server, readable by the server's user"
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() { // Opening a pipe would wait forever.
		return parsed, fmt.Errorf("%s %s is not a regular file: %w", what, path, atoll.ErrInvalid)
	}
	var text string
	if err == nil {
		text, err = textfile.Read(path)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return parsed, api.WithHint(fmt.Errorf("%s %s: %w", what, path, atoll.ErrNotExist), hint)
	case errors.Is(err, fs.ErrPermission):
		return parsed, api.WithHint(fmt.Errorf("%s %s: %w", what, path, atoll.ErrDenied), hint)
	case err != nil:
		return parsed, fmt.Errorf("%s: %v: %w", what, err, atoll.ErrInvalid)
	}
	if parsed, err = parse(text); err != nil {
		return parsed, fmt.Errorf("%s %s: %w", what, path, err)
	}
	return parsed, nil
}

// withAdvice says what to do about a store that does not open.
func withAdvice(rec catalog.Remote, err error) error {
	directory := rec.Kind == catalog.RemoteDirectory
	switch {
	case api.Hint(err) != "":
	case errors.Is(err, atoll.ErrIdentity):
		return api.WithHint(err, "use the key that the store was set up with, or an empty place for a new store")
	case errors.Is(err, atoll.ErrNotExist) && directory:
		return api.WithHint(err, "check the path; every server must have the same directory mounted there")
	case errors.Is(err, atoll.ErrNotExist) && !rec.AsOf.IsZero():
		return api.WithHint(err, "check the address, and choose a time after the store was set up and before it was deleted")
	case errors.Is(err, atoll.ErrNotExist):
		return api.WithHint(err, "check the bucket and the prefix in the address; if a bucket with versioning was emptied, add the remote with --as-of")
	case errors.Is(err, atoll.ErrUnreachable), errors.Is(err, atoll.ErrTimeout), errors.Is(err, atoll.ErrUnavailable):
		return api.WithHint(err, "check the address, and that the servers can reach the store")
	}
	return err
}

const probePrefix = "probe-"

// WithProbe runs fn while the store has an object of a new name. A server that finds it there
// sees the same store, and not another one at the same address. The name is empty if the store is full.
func (s *Store) WithProbe(ctx context.Context, fn func(probe string) error) error {
	probe := probePrefix + strings.ToLower(rand.Text())
	if err := s.objects.Put(ctx, probe, []byte("probe\n")); errors.Is(err, atoll.ErrNoSpace) {
		return fn("")
	} else if err != nil {
		return fmt.Errorf("remote %q: %w", s.name, err)
	}
	err := fn(probe)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	return errors.Join(err, s.objects.Delete(ctx, probe))
}

// FindProbe looks for the object of WithProbe.
func (s *Store) FindProbe(ctx context.Context, probe string) error {
	if !strings.HasPrefix(probe, probePrefix) || strings.Contains(probe, "/") {
		return fmt.Errorf("probe %.64q: %w", probe, atoll.ErrInvalid)
	}
	_, _, err := s.objects.Get(ctx, probe, 0, make([]byte, 1))
	if errors.Is(err, atoll.ErrNotExist) {
		return api.WithHint(fmt.Errorf("remote %q: this server has another store at that address: %w", s.name, atoll.ErrIdentity),
			"every server must reach the same store; a directory has to be a shared mount")
	}
	return err
}

// readOnly keeps even notes of damage out of a store.
type readOnly struct{ objstore.Store }

func (readOnly) Put(context.Context, string, []byte) error { return atoll.ErrReadOnly }

func (readOnly) Delete(context.Context, string) error { return atoll.ErrReadOnly }

// throttled keeps the sum of several users of a store to one rate.
type throttled struct {
	objstore.Store
	throttle *qos.Throttle
}

func (t throttled) Put(ctx context.Context, name string, data []byte) error {
	if err := t.throttle.Wait(ctx, qos.Write, int64(len(data))); err != nil {
		return err
	}
	return t.Store.Put(ctx, name, data)
}

func (t throttled) Get(ctx context.Context, name string, off int64, p []byte) (int, int64, error) {
	n, size, err := t.Store.Get(ctx, name, off, p)
	if err == nil {
		err = t.throttle.Wait(ctx, qos.Read, int64(n))
	}
	return n, size, err
}
