package maintenance

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/catalog"
)

// stepEncryption turns encryption on as soon as the cluster is ready for it, and finishes a
// rotation of its key that was interrupted.
func (w *Worker) stepEncryption(ctx context.Context) error {
	if err := w.repeatRotation(ctx); err != nil {
		return err
	}
	st, ring := w.cat.State(), w.opts.Keys
	switch {
	case ring == nil:
	case len(st.Encryption.Former) > 0:
		_, err := w.cat.FinishRotation(ctx, ring)
		return err
	case st.Encryption.Key == "":
		_, _ = w.cat.EnableEncryption(ctx, ring.IDs()[0]) // The status reports what encryption is waiting for.
	case !w.wrappedAccessKeys: // Those that were made before encryption began are plaintext.
		err := w.cat.WrapAccessKeys(ctx, ring)
		w.wrappedAccessKeys = err == nil
		return err
	case st.WebhookNeedsWrap(): // It was set before encryption began, or below format level 8.
		return w.cat.WrapWebhook(ctx, ring)
	}
	return nil
}

// repeatRotation replaces a cluster key that restored metadata have brought back.
func (w *Worker) repeatRotation(ctx context.Context) error {
	old := w.cat.State().Encryption.Key
	key, err := w.cat.RepeatRotation(ctx)
	if key != "" {
		w.note(ctx, catalog.Event{Kind: "security", Text: fmt.Sprintf("cluster key %s replaces %s, which the restored metadata had", key, old)})
	}
	return err
}
