package mediaset

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ErrMoved is in the ErrBusy of an open that came too late: another server has become the
// medium's primary, or the medium is being closed. The caller may look for the primary again.
var ErrMoved = errors.New("the medium has moved")

// moved adds ErrMoved to an error, and leaves its text.
type moved struct{ error }

// Unwrap makes errors.Is see both.
func (m moved) Unwrap() []error { return []error{m.error, ErrMoved} }

// ExplainBusy adds to an ErrBusy which server has the volume and what to do.
func (v *Set) ExplainBusy(ctx context.Context, rec catalog.Medium, err error) error {
	if !errors.Is(err, atoll.ErrBusy) || api.Hint(err) != "" {
		return err
	}
	h, herr := v.cat.Head(ctx, rec.ID)
	p, ok := v.cat.State().Processes[h.Process]
	if herr != nil || !ok || p.ID == v.session().ID() {
		return err
	}
	return api.WithHint(err, fmt.Sprintf("the primary of volume %s is %s: use that server (its API is %s), or disconnect its clients; it is released %s later",
		rec.Name, p.Host, p.API, IdleClose))
}

// PrimaryOf returns the other server that has a medium open. It returns nil if this server is the
// primary, or if no live server is.
func (v *Set) PrimaryOf(ctx context.Context, id atoll.MediumID) (*catalog.Process, error) {
	if v.IsPrimary(id) {
		return nil, nil
	}
	v.awaitLeft(ctx, id)
	h, err := v.cat.Head(ctx, id)
	if err != nil {
		return nil, err
	}
	p, alive := v.cat.State().Processes[h.Process]
	if !alive || p.ID == v.session().ID() || p.API == "" {
		return nil, nil
	}
	return &p, nil
}
