package service

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Config implements api.Backend.
func (b *Backend) Config(context.Context) ([]*atollv1.Setting, error) {
	o, values := b.cat.State().Overrides, map[string]string{}
	if o.RepairAfter > 0 {
		values["repair-after"] = atoll.FormatDuration(o.RepairAfter)
	}
	if o.RepairRate != nil {
		values["repair-rate"] = atoll.FormatSize(*o.RepairRate)
	}
	if o.LogLevel != nil {
		values["log-level"] = strings.ToLower(o.LogLevel.String())
	}
	settings := b.opts.Settings()
	for _, s := range settings {
		if value, is := values[s.Key]; is {
			s.Value, s.Origin = value, "atoll config set"
		}
	}
	return settings, nil
}

// SetConfig implements api.Backend.
func (b *Backend) SetConfig(ctx context.Context, r *atollv1.SetConfigRequest) (*atollv1.SetConfigResponse, error) {
	if err := b.cat.ChangeOverrides(ctx, func(o *catalog.Overrides) error { return override(o, r.Name, r.Value) }); err != nil {
		return nil, fmt.Errorf("setting %.64q: %w", r.Name, err)
	}
	return &atollv1.SetConfigResponse{}, nil
}

// override sets one field of o, or clears it if value is empty.
func override(o *catalog.Overrides, name, value string) (err error) {
	switch name {
	case "repair-after":
		if o.RepairAfter = 0; value == "" {
			return nil
		}
		if o.RepairAfter, err = atoll.ParseDuration(value); err == nil && o.RepairAfter < time.Second {
			err = fmt.Errorf("want at least 1s: %w", atoll.ErrInvalid)
		}
	case "repair-rate":
		if o.RepairRate = nil; value == "" {
			return nil
		}
		o.RepairRate = new(int64)
		*o.RepairRate, err = atoll.ParseRate(value)
	case "log-level":
		if o.LogLevel = nil; value == "" {
			return nil
		}
		if o.LogLevel = new(slog.Level); o.LogLevel.UnmarshalText([]byte(value)) != nil {
			err = fmt.Errorf("want debug, info, warn or error: %w", atoll.ErrInvalid)
		}
	default:
		err = api.WithHint(fmt.Errorf("only repair-after, repair-rate and log-level change while servers run: %w", atoll.ErrInvalid),
			"change other settings in each server's configuration, and restart it")
	}
	return err
}
