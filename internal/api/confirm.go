package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A call that would destroy something besides its stated purpose is refused with a Loss, unless it has the header
// Atoll-Confirm. The server at which the call comes in decides that. A forwarded call keeps the header.

const (
	headerConfirm = "Atoll-Confirm"
	hintConfirm   = `to confirm, repeat the call with the header "` + headerConfirm + `: true"`

	// maxLossItems bounds the items that a Loss names.
	maxLossItems = 20
)

// ErrUnconfirmed is the kind of a Loss. It is an atoll.ErrInvalid, because the same call would fail again.
var ErrUnconfirmed error = unconfirmedError{}

type unconfirmedError struct{}

func (unconfirmedError) Error() string { return "needs a confirmation" }
func (unconfirmedError) Unwrap() error { return atoll.ErrInvalid }

// Loss is what a call would destroy, and the error with which it is refused.
type Loss struct {
	// Summary completes "this would ...", as in "permanently delete 3 copies".
	Summary string
	// Items name what would go, or the first of it.
	Items []string
}

// Error implements error.
func (l *Loss) Error() string { return "this would " + l.Summary + ", so it " + ErrUnconfirmed.Error() }

// Unwrap makes errors.Is see the kind.
func (l *Loss) Unwrap() error { return ErrUnconfirmed }

// NewLoss returns the loss of total things, of which items names the first. It is nil if total is 0.
func NewLoss(summary string, items []string, total int) *Loss {
	if total == 0 {
		return nil
	}
	l := &Loss{Summary: summary}
	l.Items = append(l.Items, items[:min(len(items), maxLossItems)]...)
	if more := total - len(l.Items); more > 0 {
		l.Items = append(l.Items, fmt.Sprintf("and %d more", more))
	}
	return l
}

// And returns both losses as one. Each may be nil.
func (l *Loss) And(other *Loss) *Loss {
	switch {
	case l == nil:
		return other
	case other == nil:
		return l
	}
	return &Loss{Summary: l.Summary + " and " + other.Summary, Items: append(l.Items[:len(l.Items):len(l.Items)], other.Items...)}
}

// LossOfCopies returns the loss of the copies in a listing, or nil if it has none.
func LossOfCopies(list *atollv1.ListCopiesResponse) *Loss {
	var items []string
	for _, c := range list.Copies[:min(len(list.Copies), maxLossItems)] {
		items = append(items, VersionItem(c.Name, c.Version, c.Time.AsTime()))
	}
	total := len(list.Copies) + int(list.Omitted)
	return NewLoss("permanently delete "+Counted(total, "copy", "copies"), items, total)
}

// VersionItem names a version or its copy in a Loss.
func VersionItem(medium string, number uint64, at time.Time) string {
	return fmt.Sprintf("%s@%d of %s UTC", medium, number, at.UTC().Format(time.DateTime))
}

// Counted returns a number with the singular or the plural of a noun.
func Counted(n int, one, many string) string { return fmt.Sprint(n, " ", atoll.Plural(n, one, many)) }

// confirmation is how the calls under a context are confirmed: always, or if ask returns nil.
type confirmation struct {
	always bool
	ask    func(*Loss) error
}

type confirmationKey struct{}

// Confirmed returns a context whose calls go ahead whatever they destroy.
func Confirmed(ctx context.Context) context.Context {
	return context.WithValue(ctx, confirmationKey{}, confirmation{always: true})
}

// IsConfirmed reports whether the call that ctx belongs to has a confirmation.
func IsConfirmed(ctx context.Context) bool {
	c, _ := ctx.Value(confirmationKey{}).(confirmation)
	return c.always
}

// WithQuestion returns a context whose calls pass their Loss to ask. If that returns nil, the call is repeated with
// a confirmation. Otherwise it fails with ask's error.
func WithQuestion(ctx context.Context, ask func(*Loss) error) context.Context {
	return context.WithValue(ctx, confirmationKey{}, confirmation{ask: ask})
}

// withConfirmation makes a client's request as its context says. send must use the header.
func withConfirmation[T any](ctx context.Context, header http.Header, send func() (T, error)) (answer T, err error) {
	c, _ := ctx.Value(confirmationKey{}).(confirmation)
	if !c.always {
		first, err := send()
		loss, refused := errors.AsType[*Loss](err)
		if !refused || c.ask == nil {
			return first, err
		}
		if err := c.ask(loss); err != nil {
			return answer, err
		}
	}
	header.Set(headerConfirm, "true")
	return send()
}

// RefuseUnconfirmed returns the loss of a plain HTTP request as an error, unless that is nil or confirmed.
func RefuseUnconfirmed(r *http.Request, loss *Loss) error {
	if loss == nil || r.Header.Get(headerConfirm) == "true" {
		return nil
	}
	return WithHint(loss, hintConfirm)
}

// requireConfirmation returns the Loss of an authorized call that has no confirmation. A member has checked what it
// forwards, or acts for a protocol with its own contract.
func requireConfirmation(ctx context.Context, rights Rights, request any) error {
	if IsConfirmed(ctx) || CallerOf(ctx).Member != "" {
		return nil
	}
	loss, err := rights.LossOf(ctx, request)
	if err == nil && loss != nil {
		return WithHint(loss, hintConfirm)
	}
	return err
}
