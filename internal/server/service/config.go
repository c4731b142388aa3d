package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

func (svc *clusterService) GetConfig(ctx context.Context, _ *atollv1.GetConfigRequest) (*atollv1.GetConfigResponse, error) {
	o, all := svc.cat.State().Overrides, svc.settings()
	if o.MinReplicas > 0 { // Servers have no such setting of their own.
		all = append(all, &atollv1.Setting{Key: "min-replicas"})
	}
	if o.MaxLock > 0 {
		all = append(all, &atollv1.Setting{Key: "max-lock"})
	}
	values := settings.OverrideValues(o)
	for _, s := range all {
		if value, is := values[s.Key]; is {
			s.Value, s.Origin = value, "atoll config set"
		}
	}
	if o.Webhook.Exists() {
		all = append(all, svc.webhookMessage(o.Webhook, api.CallerOf(ctx).Root))
	}
	return &atollv1.GetConfigResponse{Settings: all}, nil
}

func (svc *clusterService) SetConfig(ctx context.Context, r *atollv1.SetConfigRequest) (*atollv1.SetConfigResponse, error) {
	var err error
	if r.Name == webhookSetting {
		err = svc.setWebhook(ctx, r.Value)
	} else {
		err = svc.cat.ChangeOverrides(ctx, func(o *catalog.Overrides) error { return svc.override(ctx, o, r.Name, r.Value) })
	}
	if err != nil {
		return nil, fmt.Errorf("setting %.64q: %w", r.Name, err)
	}
	return &atollv1.SetConfigResponse{}, nil
}

// override sets one field of o, or clears it if value is empty.
func (svc *clusterService) override(ctx context.Context, o *catalog.Overrides, name, value string) (err error) {
	switch name {
	case "max-lock":
		return svc.setMaxLock(ctx, o, value)
	case "min-replicas":
		o.MinReplicas, err = settings.ParseMinReplicas(cmp.Or(value, "0"))
		return cmp.Or(err, settings.CheckMinReplicas(o.MinReplicas))
	case "replica-timeout":
		o.ReplicaTimeout = 0
		if value != "" {
			o.ReplicaTimeout, err = settings.ParseReplicaTimeout(value)
		}
	case "repair-after":
		o.RepairAfter = 0
		if value == "" {
			return nil
		}
		if o.RepairAfter, err = atoll.ParseDuration(value); err == nil && o.RepairAfter < time.Second {
			err = fmt.Errorf("want at least 1s: %w", atoll.ErrInvalid)
		}
	case "repair-rate":
		o.RepairRate = nil
		if value == "" {
			return nil
		}
		o.RepairRate = new(int64)
		*o.RepairRate, err = atoll.ParseRate(value)
	case "log-level":
		o.LogLevel = nil
		if value == "" {
			return nil
		}
		o.LogLevel = new(slog.Level)
		if o.LogLevel.UnmarshalText([]byte(value)) != nil {
			err = fmt.Errorf("want debug, info, warn or error: %w", atoll.ErrInvalid)
		}
	default:
		err = api.WithHint(fmt.Errorf("only min-replicas, replica-timeout, repair-after, repair-rate, log-level, max-lock and webhook change while servers run: %w", atoll.ErrInvalid),
			"change other settings in each server's configuration, and restart it")
	}
	return err
}

const (
	webhookSetting = "webhook"
	maxWebhookURL  = 2048
)

// setWebhook changes the webhook, or removes it if address is empty. Its errors do not quote the address, which is a secret.
func (svc *clusterService) setWebhook(ctx context.Context, address string) error {
	if address == "" {
		return svc.cat.SetWebhook(ctx, "", svc.keys)
	}
	u, err := url.Parse(address)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Hostname() == "" || len(address) > maxWebhookURL || strings.ContainsFunc(address, unicode.IsSpace) {
		return fmt.Errorf("want an http:// or https:// URL without spaces, of at most %d bytes: %w", maxWebhookURL, atoll.ErrInvalid)
	}
	return svc.cat.SetWebhook(ctx, address, svc.keys)
}

// webhookMessage shows even an administrator only the host, since settings get pasted into reports.
func (svc *clusterService) webhookMessage(w catalog.Webhook, admin bool) *atollv1.Setting {
	s := &atollv1.Setting{Key: webhookSetting, Value: "***", Origin: "atoll config set"}
	address, keyErr := w.Address(svc.keys)
	if u, err := url.Parse(address); keyErr == nil && err == nil && admin {
		s.Value = u.Scheme + "://" + u.Host + "/***"
	}
	return s
}
