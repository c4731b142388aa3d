package kv

import (
	"context"
	"testing"
)

func TestUnreadableHoldKeepsHistory(t *testing.T) {
	t.Parallel()
	s := startEtcd(t, EtcdOptions{Dir: privateDir(t), Name: "one"})
	e := s.KV()
	ctx, cancel := context.WithCancel(testContext(t))
	m, st := &Maintainer{Hold: "/hold"}, must(e.Status(ctx))(t)
	cancel()
	s.Close()
	if !m.held(ctx, e, st) {
		t.Error("a failed read counts as no hold")
	}
	if st.InUse = st.Quota; m.held(ctx, e, st) {
		t.Error("a failed read keeps the history of a full etcd")
	}
}
