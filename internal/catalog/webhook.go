package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// The record Overrides holds the webhook. With a cluster key, and from format level 8 on, its URL is sealed:
//
//	url      the URL, or "" if it is sealed
//	set      the time at which it was set
//	sealed   the URL, sealed as the secret of an access key is
//	key      the wrapped key for that, which is bound to the ID 0x776562686f6f6b

// webhookBinding takes the place of a medium's ID in the webhook's wrapped key.
const webhookBinding atoll.MediumID = 0x776562686f6f6b // "webhook"

// Webhook is where the cluster's problems are sent. The zero Webhook is none.
type Webhook struct {
	// URL is a secret. With encryption and from format level 8 on it is empty, and Sealed has it.
	URL string    `json:"url"`
	Set time.Time `json:"set"`
	// Sealed is sealed with Key, which the cluster's key wraps.
	Sealed []byte        `json:"sealed,omitempty"`
	Key    crypt.Wrapped `json:"key,omitempty"`
}

// Exists reports whether the cluster has a webhook.
func (w *Webhook) Exists() bool { return w.URL != "" || len(w.Sealed) > 0 }

// Address returns the URL, or "" for no webhook. It may fail with crypt.ErrKey.
func (w *Webhook) Address(ring *crypt.Keyring) (string, error) {
	if len(w.Sealed) == 0 {
		return w.URL, nil
	}
	url, err := ring.Unseal(webhookBinding, w.Key, w.Sealed)
	if err != nil {
		return "", fmt.Errorf("decrypt the webhook's URL: %w", err)
	}
	return string(url), nil
}

// needsWrap reports whether a cluster key should protect the URL and does not yet.
func (w *Webhook) needsWrap(with crypt.KeyID) bool {
	return w.Exists() && with != "" && w.Key.KeyID() != with
}

func (w *Webhook) wrap(ring *crypt.Keyring, with crypt.KeyID) (err error) {
	if len(w.Key) > 0 {
		w.Key, err = ring.Rewrap(webhookBinding, w.Key, with)
		return err
	}
	if w.Key, err = ring.Generate(webhookBinding, with); err != nil {
		return err
	}
	w.Sealed, err = ring.Seal(webhookBinding, w.Key, []byte(w.URL))
	w.URL = ""
	return err
}

// SetWebhook replaces the webhook, or removes it if url is empty. The same URL again changes nothing.
func (c *Catalog) SetWebhook(ctx context.Context, url string, ring *crypt.Keyring) error {
	return c.changeWebhook(ctx, ring, func(w *Webhook) bool {
		old, err := w.Address(ring)
		switch {
		case err == nil && old == url:
			return false
		case url == "":
			*w = Webhook{}
		default:
			*w = Webhook{URL: url, Set: time.Now().UTC()}
		}
		return true
	})
}

// WebhookNeedsWrap reports whether WrapWebhook has something to do.
func (st *State) WebhookNeedsWrap() bool {
	return st.Overrides.Webhook.needsWrap(st.Encryption.Key)
}

// WrapWebhook protects the webhook's URL with the cluster's present key, if it has one.
func (c *Catalog) WrapWebhook(ctx context.Context, ring *crypt.Keyring) error {
	return c.changeWebhook(ctx, ring, func(*Webhook) bool { return false })
}

// changeWebhook stores the webhook if change or the cluster's key asks for that. The write depends on that key, or a
// rotation could end without having seen it.
func (c *Catalog) changeWebhook(ctx context.Context, ring *crypt.Keyring, change func(*Webhook) bool) error {
	ctx, done := bound(ctx)
	defer done()
	err := retryRaces(func() error {
		e, err := c.Encryption(ctx)
		if err != nil {
			return err
		}
		var o Overrides
		rev, err := c.readOptional(ctx, keyOverrides, &o)
		if err != nil {
			return err
		}
		changed := change(&o.Webhook)
		if o.Webhook.needsWrap(e.Key) {
			changed, err = true, o.Webhook.wrap(ring, e.Key)
		}
		if err == nil && changed {
			_, err = c.putStateAt(ctx, keyOverrides, rev, o, Cmp{Key: keyEncryption, Rev: e.Rev})
		}
		return err
	})
	return wrapf(err, "change the webhook")
}
