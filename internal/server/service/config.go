package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// Config implements api.Backend.
func (b *Backend) Config(ctx context.Context) ([]*atollv1.Setting, error) {
	o, all := b.cat.State().Overrides, b.opts.Settings()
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
		all = append(all, b.webhookMessage(o.Webhook, api.CallerOf(ctx).Root))
	}
	return all, nil
}

// SetConfig implements api.Backend.
func (b *Backend) SetConfig(ctx context.Context, r *atollv1.SetConfigRequest) (*atollv1.SetConfigResponse, error) {
	var err error
	if r.Name == webhookSetting {
		err = b.setWebhook(ctx, r.Value)
	} else {
		err = b.cat.ChangeOverrides(ctx, func(o *catalog.Overrides) error { return b.override(ctx, o, r.Name, r.Value) })
	}
	if err != nil {
		return nil, fmt.Errorf("setting %.64q: %w", r.Name, err)
	}
	return &atollv1.SetConfigResponse{}, nil
}

// override sets one field of o, or clears it if value is empty.
func (b *Backend) override(ctx context.Context, o *catalog.Overrides, name, value string) (err error) {
	switch name {
	case "max-lock":
		return b.setMaxLock(ctx, o, value)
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
