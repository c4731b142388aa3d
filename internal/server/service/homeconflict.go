package service

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// explainHomeConflict replaces the error of creating m if the cause is that a user's numbered databases and a medium,
// such as a bucket, both need the user's name. The remedy is in the message, because Redis shows no hints.
func (b *Backend) explainHomeConflict(ctx context.Context, m catalog.Medium, err error) error {
	home := catalog.HomeOf(m.Owner)
	number, below := strings.CutPrefix(m.Name, home+"/")
	numbered := below && atoll.IsNumberedDatabase(number)
	if m.Owner == catalog.Root || m.Name != home && !numbered || !errors.Is(err, atoll.ErrExist) && !errors.Is(err, atoll.ErrInvalid) {
		return err
	}
	e, _ := b.cat.Entry(ctx, home) // After a failure the first error stands.
	switch {
	case numbered && e.Medium != nil:
		return fmt.Errorf("the numbered databases of user %q need the directory %q, but that is the name of a %s; rename that, or log in to Redis as another user: %w",
			m.Owner, home, naming.KindName(e.Medium.Kind), atoll.ErrInvalid)
	case !numbered && e.Dir != nil:
		return api.WithHint(fmt.Errorf("create %s: that name is taken by the directory for the numbered Redis databases of user %q: %w", naming.Called(m), m.Owner, atoll.ErrExist),
			"choose another name than the user's")
	}
	return err
}
