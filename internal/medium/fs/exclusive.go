package fs

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A mount with the cache lease cannot be recovered beside other writers. So a new mount of a working state gets the
// lease only if it is exclusive: no other mount is admitted, and no other client may change anything.

var (
	// ErrExclusive refuses a mount or a change beside an exclusive mount.
	ErrExclusive = fmt.Errorf("the file system has an exclusive mount: %w", atoll.ErrReadOnly)
	// ErrMounted refuses an exclusive mount beside another mount.
	ErrMounted = fmt.Errorf("the file system has other mounts, so this one cannot be exclusive: %w", atoll.ErrExist)
)

// Admit decides whether a client with a new session may stay. It ends the sessions that were left at the same place,
// and the crashed ones that are in the way and do not come back in time. After an error, close the client.
func (c *Client) Admit() error {
	f, s := c.f, c.session
	if s.mountPoint != "" {
		f.evict(func(o *Client) bool { return o.session.place == s.mountPoint })
		f.dropCrashed(func(o *Client) bool { return o.session.mountPoint == s.mountPoint })
	}
	if f.opts.ReadOnly {
		return nil
	}
	inTheWay := func(o *Client) bool { return c.isOtherMount(o) && (s.exclusive || o.session.exclusive) }
	for _, o := range f.clients.all() {
		if !inTheWay(o) {
			continue
		}
		if err := o.awaitRecovery(); err != nil {
			return err
		}
	}
	servedInTheWay := func(o *Client) bool { return inTheWay(o) && o.session.crashed.Load() == 0 }
	if !slices.ContainsFunc(f.clients.all(), servedInTheWay) { // A mount that is refused must not end any other.
		f.dropCrashed(inTheWay)
	}
	switch {
	case !slices.ContainsFunc(f.clients.all(), inTheWay):
		return nil
	case s.exclusive:
		return ErrMounted
	}
	return ErrExclusive
}

// SharesLease reports whether the session has the lease without being exclusive, as a stored one may. It must
// not be served, because its kernel would not see the locks that others have taken.
func (c *Client) SharesLease() bool { return c.HasLease() && !c.session.exclusive }

// HasOtherMounts reports whether any other client has a session, which may be paused or crashed.
func (c *Client) HasOtherMounts() bool { return slices.ContainsFunc(c.f.clients.all(), c.isOtherMount) }

func (c *Client) isOtherMount(o *Client) bool { return o.session != nil && o.id != c.id }

// excluded reports whether another client's exclusive mount forbids this client's changes.
func (c *Client) excluded() bool {
	holder := c.f.clients.lessee.Load()
	return holder != nil && c.isOtherMount(holder) && holder.session.exclusive
}
