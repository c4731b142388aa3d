package kv

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A member that renews leases but answers no reads or writes is left; a slow one is not.
func TestLaggingMemberIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEtcd(make([]*clientv3.Client, 2)...)
		run := func(answers bool) (at int) {
			for range 2 * lagging / atoll.RenewEvery {
				time.Sleep(atoll.RenewEvery)
				if e.hear(0); answers {
					e.serve(0)
				}
				_ = e.judge(0, context.DeadlineExceeded)
			}
			_, at, _ = e.client()
			return at
		}
		if run(true) != 0 {
			t.Error("left a member that answers")
		}
		if run(false) != 1 {
			t.Error("stayed with a member that only renews leases")
		}
	})
}
