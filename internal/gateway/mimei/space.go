package mimei

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// argsKey is the context key of a call's arguments, from which grow estimates its size.
type argsKey struct{}

// grow is like write, for calls that may take space. The call is admitted before anything changes: it waits while
// reclaim can free the space, and otherwise fails with ErrQuota. A transaction is admitted with all that it has added
// so far.
func (s *Service) grow(ctx context.Context, id string, fn func(data) error) error {
	h, d, err := s.database(ctx, id, true)
	if err != nil {
		return err
	}
	n := storedBytes(ctx.Value(argsKey{}))
	if h.open() != nil {
		if err := d.Admit(ctx, h.txBytes.Load()+n); err != nil {
			return err
		}
		h.txBytes.Add(n)
		return h.run(ctx, d, true, fn)
	}
	if err := d.Admit(ctx, n); err != nil {
		return err
	}
	return h.run(ctx, d, true, func(d data) error {
		err := fn(d)
		if err == nil && !d.Fits() { // Sunionstore and the like add more than their arguments.
			err = fmt.Errorf("store the result: %w", atoll.ErrNoSpace)
		}
		return err
	})
}

// storedBytes estimates what a decoded argument takes in a database.
func storedBytes(x any) int64 {
	n := int64(16)
	switch x := x.(type) {
	case string:
		n += int64(len(x))
	case []byte:
		n += int64(len(x))
	case []any:
		for _, e := range x {
			n += storedBytes(e)
		}
	case map[string]any:
		for name, e := range x {
			n += int64(len(name)) + storedBytes(e)
		}
	}
	return n
}
