package catalog

import (
	"log/slog"

	"github.com/atollstore/atoll/internal/catalog/kv"
)

// These aliases name the types of package kv in which the catalog writes its transactions.
type (
	KV        = kv.KV
	KeyValue  = kv.KeyValue
	KeyEvent  = kv.KeyEvent
	LeaseID   = kv.LeaseID
	Txn       = kv.Txn
	TxnResult = kv.TxnResult
	Cmp       = kv.Cmp
	Op        = kv.Op
	Scan      = kv.Scan
)

// These are the kinds of conditions in a transaction.
const (
	IfRev    = kv.IfRev
	IfExists = kv.IfExists
)

const maxTxnOps = kv.MaxTxnOps

// NewMaintainer returns a Maintainer for the etcd under a catalog. All of a cluster's
// maintainers share one lock key, so they defragment one member at a time. up is
// kv.Maintainer.Up.
func NewMaintainer(log *slog.Logger, up func(member string) bool) kv.Maintainer {
	return kv.Maintainer{Log: log, Up: up, Hold: backupPrefix, Lock: KeyValue{Key: keyDefragment, Value: encode("", nil)}}
}
