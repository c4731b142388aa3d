package server

import (
	"log/slog"
	"strings"
	"testing"
)

func TestMemoryFitsLimit(t *testing.T) {
	for _, c := range []struct {
		origin                string
		memory, limit, wanted int64 // The unit is MiB.
		warning               string
	}{
		{"default", 1024, 0, 1024, ""},
		{"default", 1024, 8192, 1024, ""},
		{"default", 1024, 1280, 1024, ""},
		{"default", 1024, 1024, 819, ""},
		{"default", 1024, 400, 320, ""},
		{"default", 1024, 256, 204, "memory=204M limit=256M needed=400M"},
		{"default", 1024, 32, 64, "memory=64M limit=32M needed=400M"},
		{"flag --memory", 1024, 1024, 1024, "memory=1G limit=1G needed=1280M"},
		{"flag --memory", 2048, 2560, 2048, ""},
		{"flag --memory", 2048, 0, 2048, ""},
	} {
		cfg, log := &Config{Memory: c.memory << 20, origins: map[string]string{"memory": c.origin}}, new(strings.Builder)
		cfg.fitMemory(c.limit << 20)
		cfg.warnOfMemoryLimit(slog.New(slog.NewTextHandler(log, nil)))
		if cfg.Memory != c.wanted<<20 || !strings.Contains(log.String(), c.warning) || c.warning == "" && log.Len() > 0 {
			t.Errorf("%+v: the budget is %d MiB, and the log has %q", c, cfg.Memory>>20, log)
		}
	}
}
