package medium_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// Either would leave the record locked, and no version.
func TestLockOutlastsDeletionAndCancellation(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("one")
		b := mustBook(t, o, o.Create("book", 24).ID)
		putMany(t, b, 1, 0, 1)
		number, err := b.backup()
		must(t, err)
		c.SlowCatalog(10 * time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		until, locked := time.Now().Add(time.Hour), make(chan error)
		go func() { locked <- b.m.Lock(ctx, map[uint64]time.Time{number: until}) }()
		synctest.Wait() // Lock waits for the catalog.
		cancel()
		err = b.m.Edit(t.Context(), func(st *medium.State) error {
			st.Find(number).Flags |= medium.FlagDeleting
			return nil
		})
		if !errors.Is(err, catalog.ErrLocked) {
			t.Errorf("delete the version meanwhile: %v", err)
		}
		must(t, <-locked)
		if st := b.m.State(); !st.Find(number).Lock().Until.Equal(until) {
			t.Errorf("the version is %+v", st.Find(number))
		}
	})
}
