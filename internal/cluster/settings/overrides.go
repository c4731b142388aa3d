package settings

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// OverrideValues returns the cluster's settings by name, as "atoll config set" takes them.
func OverrideValues(o catalog.Overrides) map[string]string {
	values := map[string]string{}
	if o.RepairAfter > 0 {
		values["repair-after"] = atoll.FormatDuration(o.RepairAfter)
	}
	if o.RepairRate != nil {
		values["repair-rate"] = atoll.FormatSize(*o.RepairRate)
	}
	if o.LogLevel != nil {
		values["log-level"] = strings.ToLower(o.LogLevel.String())
	}
	if o.ReplicaTimeout > 0 {
		values["replica-timeout"] = atoll.FormatDuration(o.ReplicaTimeout)
	}
	if o.MinReplicas > 0 {
		values["min-replicas"] = strconv.Itoa(o.MinReplicas)
	}
	if o.MaxLock > 0 {
		values["max-lock"] = atoll.FormatDuration(o.MaxLock)
	}
	return values
}

// ParseMaxLock reads the cap on the length of locks. An empty text means none, and gives 0.
func ParseMaxLock(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	d, err := atoll.ParseDuration(text)
	if err != nil {
		return 0, err
	}
	if d < time.Second || d > catalog.MaxLock {
		return 0, fmt.Errorf("want from 1s to 100 years: %w", atoll.ErrInvalid)
	}
	return d, nil
}
