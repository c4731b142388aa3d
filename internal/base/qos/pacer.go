package qos

import "context"

// Pacer holds work down to what may be done now.
type Pacer interface {
	// Wait returns when so many bytes may be moved, or with an error when ctx
	// ends first.
	Wait(ctx context.Context, bytes int) error
}

type pacerKey struct{}

// WithPacer returns a context for work that can wait: who moves bytes under it
// asks p before.
func WithPacer(ctx context.Context, p Pacer) context.Context {
	return context.WithValue(ctx, pacerKey{}, p)
}

// Pace waits until bytes may be moved under ctx: at once, unless it is a context
// of WithPacer.
func Pace(ctx context.Context, bytes int) error {
	if p, ok := ctx.Value(pacerKey{}).(Pacer); ok {
		return p.Wait(ctx, bytes)
	}
	return nil
}

// Paced reports whether ctx is one for work that can wait.
func Paced(ctx context.Context) bool { return ctx.Value(pacerKey{}) != nil }
