package catalog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// replyLoser runs a function from meanwhile after the next write, and then drops the write's reply.
type replyLoser struct {
	KV
	meanwhile chan func()
}

func (l replyLoser) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	res, err := l.KV.Txn(ctx, t)
	if len(t.Then) > 0 && len(l.meanwhile) > 0 {
		(<-l.meanwhile)()
		return TxnResult{}, atoll.ErrTimeout
	}
	return res, err
}

// The creator of a record knows it as its own, even if another server has changed it by the retry.
func TestCreationWithLostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := kv.NewMemory(kv.MemoryOptions{}), testContext(t)
		defer m.Close()
		meanwhile := make(chan func(), 1)
		a, b := openCatalog(t, replyLoser{m.Client("a"), meanwhile}), openCatalog(t, m.Client("b"))
		defer a.Close()
		defer b.Close()

		meanwhile <- func() { must(b.UpdateRemote(ctx, "vault", func(*Remote) {}))(t) }
		must(a.AddRemote(ctx, Remote{Name: "vault"}))(t)
		job := RemoteJob{ID: "job", Remote: "vault"}
		meanwhile <- func() { must(b.UpdateRemoteJob(ctx, job.ID, func(*RemoteJob) error { return nil }))(t) }
		must(a.AddRemoteJob(ctx, job))(t)
		if _, err := b.AddRemoteJob(ctx, job); !errors.Is(err, atoll.ErrExist) {
			t.Errorf("a second job of that ID: %v", err)
		}
	})
}
