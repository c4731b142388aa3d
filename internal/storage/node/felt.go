package node

import (
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/qos"
)

// smallRequest is up to how many bytes a request counts for how quick a node is.
const smallRequest = 64 << 10

// work sums up what users had of a node.
type work struct{ all, requests, appends, small, spent atomic.Int64 }

// Work is what users had of a node since it was opened.
type Work struct {
	All      time.Duration // that requests took, all together
	Requests int64         // that have ended
	Appends  int64         // that have succeeded
	Small    int64         // requests of at most 64 KiB
	SmallAll time.Duration // that these took
}

// felt notes how long a user waited for the node.
func (n *Node) felt(of qos.Latency, bytes int, took time.Duration) {
	n.opts.Background.Note(of, bytes, took)
	n.work.all.Add(int64(took))
	n.work.requests.Add(1)
	if of == qos.OfNodeAppend {
		n.work.appends.Add(1)
	}
	if bytes <= smallRequest {
		n.work.small.Add(1)
		n.work.spent.Add(int64(took))
	}
}

// Work tells what users had of the node so far.
func (n *Node) Work() Work {
	w := &n.work
	return Work{
		All: time.Duration(w.all.Load()), Requests: w.requests.Load(), Appends: w.appends.Load(),
		Small: w.small.Load(), SmallAll: time.Duration(w.spent.Load()),
	}
}
