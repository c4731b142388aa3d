package settings

import (
	"strconv"
	"strings"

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
	return values
}
