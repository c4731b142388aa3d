package server

import (
	"log/slog"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// minMemorySetting is the smallest value of the setting "memory".
const minMemorySetting = 64 << 20

// fitMemory records the cgroup's memory limit, 0 for none, and lowers the default budget to fit it. With its helper
// processes, a server needs 1.25 times its budget.
func (c *Config) fitMemory(limit int64) {
	c.memoryLimit = limit
	fitting := max(limit/5*4>>20<<20, minMemorySetting)
	if limit > 0 && c.origins["memory"] == "default" && fitting < c.Memory {
		c.Memory, c.origins["memory"] = fitting, "cgroup limit "+atoll.FormatSize(limit)
	}
}

// warnOfMemoryLimit logs a warning if the server may need more memory than its cgroup allows.
func (c *Config) warnOfMemoryLimit(log *slog.Logger) {
	needed := max(c.Memory, budget.MinMemory) / 4 * 5
	if c.memoryLimit > 0 && needed > c.memoryLimit {
		log.Warn("memory budget does not fit the cgroup's limit, so the server may be killed; raise the limit, or lower --memory to no less than 320M",
			"memory", atoll.FormatSize(c.Memory), "limit", atoll.FormatSize(c.memoryLimit), "needed", atoll.FormatSize(needed))
	}
}
