package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A change reads records, decides, and writes on condition that they are unchanged (K1). If another change was faster,
// the write returns errRaced, and retryRaces begins again with the reads.

// errRaced is the ErrConflict of a transaction whose conditions did not hold.
var errRaced = fmt.Errorf("%w", atoll.ErrConflict)

// retryRaces calls attempt until it returns anything but errRaced itself. A wrapped one is a nested change's
// result, and ends the loop. After maxRaces attempts it returns ErrConflict.
func retryRaces(attempt func() error) error {
	for range maxRaces {
		if err := attempt(); err != errRaced {
			return err
		}
	}
	return atoll.ErrConflict
}

// retryRacesFor is retryRaces for an attempt with a result, which is zero after an error.
func retryRacesFor[T any](attempt func() (T, error)) (result T, err error) {
	err = retryRaces(func() error {
		got, err := attempt()
		if err == nil {
			result = got
		}
		return err
	})
	return result, err
}

// wrapf names the operation that has failed with err, and returns nil for nil.
func wrapf(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err)
}

// apply is commit, but returns errRaced if the conditions did not hold.
func (c *client) apply(ctx context.Context, w string, t Txn) (TxnResult, error) {
	res, ok, err := c.commit(ctx, w, t)
	if err == nil && !ok {
		err = errRaced
	}
	return res, err
}

// applyToState is apply, and waits for State to show the change.
func (c *client) applyToState(ctx context.Context, w string, t Txn) (TxnResult, error) {
	res, err := c.apply(ctx, w, t)
	if err == nil {
		c.await(ctx, res.Rev)
	}
	return res, err
}

// changeState commits a transaction whose condition may fail, and waits for State to show it.
func (c *client) changeState(ctx context.Context, w string, t Txn) error {
	ctx, done := bound(ctx)
	defer done()
	res, ok, err := c.commit(ctx, w, t)
	if err != nil {
		return fmt.Errorf("write %s: %w", t.Then[0].Key, err)
	}
	if ok {
		c.await(ctx, res.Rev)
	}
	return nil
}

// putAt writes a record if its key has revision rev, which is 0 for a missing key, and further conditions hold.
// Otherwise it returns errRaced. Got has the key as it was before.
func (c *client) putAt(ctx context.Context, key string, rev int64, record any, also ...Cmp) (TxnResult, error) {
	w := c.mark()
	return c.apply(ctx, w, Txn{
		If:   append([]Cmp{{Key: key, Rev: rev}}, also...),
		Then: []Op{{Key: key, Value: encode(w, record)}},
		Read: []string{key},
	})
}

// putStateAt is putAt, and waits for State to show the record.
func (c *client) putStateAt(ctx context.Context, key string, rev int64, record any, also ...Cmp) (TxnResult, error) {
	res, err := c.putAt(ctx, key, rev, record, also...)
	if err == nil {
		c.await(ctx, res.Rev)
	}
	return res, err
}

// changeRecord reads a record of the state, lets change edit it, and writes it back if change says so and
// nobody else has written in between; otherwise it starts over. It returns ErrNotExist if one of the keys in
// needs is missing.
func (c *client) changeRecord[T any](ctx context.Context, key string, needs []string, change func(record *T, found bool) (write bool, err error)) (result T, err error) {
	ctx, done := bound(ctx)
	defer done()
	err = retryRaces(func() error {
		got, err := c.read(ctx, append([]string{key}, needs...)...)
		if err != nil {
			return err
		}
		var conditions []Cmp
		for i, need := range needs {
			if got[i+1].Mod == 0 {
				return atoll.ErrNotExist
			}
			conditions = append(conditions, Cmp{Key: need, Kind: IfExists})
		}
		var record T
		if err := decodeOptional(got[0], &record); err != nil {
			return err
		}
		write, err := change(&record, got[0].Mod != 0)
		if err == nil && write {
			if _, err := c.putStateAt(ctx, key, got[0].Mod, record, conditions...); err != nil {
				return err
			}
		}
		result = record
		return err
	})
	return result, err
}

// addRecord creates a record, or returns ErrExist. same recognizes the record if the reply to its
// creation was lost, and another server has changed it since.
func (c *client) addRecord[T any](ctx context.Context, key string, needs []string, record T, same func(T) bool) error {
	sent := false
	_, err := c.changeRecord(ctx, key, needs, func(old *T, found bool) (bool, error) {
		switch {
		case !found:
			*old, sent = record, true
			return true, nil
		case sent && same(*old):
			return false, nil
		}
		return false, atoll.ErrExist
	})
	return err
}

func (c *client) removeRecord(ctx context.Context, key string) error {
	return c.changeState(ctx, "", Txn{If: []Cmp{{Key: key, Kind: IfExists}}, Then: []Op{{Key: key, Delete: true}}, Read: []string{key}})
}

// deleteExactly deletes a key if it has revision rev. Otherwise it returns errRaced.
func (c *client) deleteExactly(ctx context.Context, key string, rev int64) error {
	_, err := c.apply(ctx, "", Txn{If: []Cmp{{Key: key, Rev: rev}}, Then: []Op{{Key: key, Delete: true}}, Read: []string{key}})
	return err
}

// deleteAt is deleteExactly for a caller who leaves a newer revision alone.
func (c *client) deleteAt(ctx context.Context, key string, rev int64) error {
	if err := c.deleteExactly(ctx, key, rev); err != errRaced {
		return err
	}
	return nil
}

// deleteIfPresent reads a key and deletes that revision of it. A key that is written in between stays.
func (c *client) deleteIfPresent(ctx context.Context, key string) (found bool, err error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, key)
	if err != nil || got[0].Mod == 0 {
		return false, err
	}
	return true, c.deleteAt(ctx, key, got[0].Mod)
}

// deleteLatest deletes a key, also if it is written meanwhile. It retries until its deadline, since each lost race is
// another change's success.
func (c *client) deleteLatest(ctx context.Context, key string) (found bool, err error) {
	ctx, done := bound(ctx)
	defer done()
	for {
		got, err := c.read(ctx, key)
		if err != nil || got[0].Mod == 0 {
			return found, err
		}
		found = true
		if err := c.deleteExactly(ctx, key, got[0].Mod); err != errRaced {
			return found, err
		}
	}
}
