package service

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"unicode"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	webhookSetting = "webhook"
	maxWebhookURL  = 2048
)

// setWebhook changes the webhook, or removes it if address is empty. Its errors do not quote the address, which is a secret.
func (b *Backend) setWebhook(ctx context.Context, address string) error {
	if address == "" {
		return b.cat.SetWebhook(ctx, "", b.opts.Keys)
	}
	u, err := url.Parse(address)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Hostname() == "" || len(address) > maxWebhookURL || strings.ContainsFunc(address, unicode.IsSpace) {
		return fmt.Errorf("want an http:// or https:// URL without spaces, of at most %d bytes: %w", maxWebhookURL, atoll.ErrInvalid)
	}
	return b.cat.SetWebhook(ctx, address, b.opts.Keys)
}

// webhookMessage shows even an administrator only the host, since settings get pasted into reports.
func (b *Backend) webhookMessage(w catalog.Webhook, admin bool) *atollv1.Setting {
	s := &atollv1.Setting{Key: webhookSetting, Value: "***", Origin: "atoll config set"}
	address, keyErr := w.Address(b.opts.Keys)
	if u, err := url.Parse(address); keyErr == nil && err == nil && admin {
		s.Value = u.Scheme + "://" + u.Host + "/***"
	}
	return s
}
