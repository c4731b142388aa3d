package medium_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestFailedDiskIsNoDamageOfTheMedium(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		var failed atomic.Bool
		c.Kill(1)
		c.Disk(1).Before = func(op host.Op, _ string, _, _ int64) error {
			if failed.Load() && (op == host.OpRead || op == host.OpWrite) {
				return atoll.ErrIO
			}
			return nil
		}
		c.Restart(1)
		k, _ := filled(t, c)
		failed.Store(true)
		defer failed.Store(false)
		_, bad := k.m.Mend(t.Context())
		for call, err := range map[string]error{"Mend": errors.Join(bad...), "Check": k.m.Check(t.Context())} {
			if !errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrCorrupt) {
				t.Errorf("%s with two whole replicas: %v", call, err)
			}
		}
	})
}
