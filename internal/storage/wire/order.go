package wire

import (
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// appendOrder keeps a session's appends to each replica in the order of their requests, while some wait for parts.
type appendOrder struct {
	mu      sync.Mutex // mu guards waiting, and Vec and Err of the appends in it.
	waiting map[replicaID][]*job
}

type replicaID struct {
	node atoll.NodeID
	seg  atoll.SegmentID
}

func (j *job) replica() replicaID { return replicaID{j.req.node, j.req.seg} }

// hold queues an append if it or an earlier one waits for parts, and reports whether it did.
func (o *appendOrder) hold(j *job) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	id := j.replica()
	if j.app.Vec != nil && len(o.waiting[id]) == 0 {
		return false
	}
	if o.waiting == nil {
		o.waiting = map[replicaID][]*job{}
	}
	o.waiting[id] = append(o.waiting[id], j)
	return true
}

// complete gives an EXPECT its batch or an error, and starts the appends that have no more to wait for.
func (c *session) complete(j *job, vec *host.Vec, err error) {
	o, id := &c.order, j.replica()
	o.mu.Lock()
	defer o.mu.Unlock()
	j.app.Vec, j.app.Err = vec, err
	for i, next := range o.waiting[id] {
		switch {
		case next.app.Err != nil:
			c.done <- &next.app
		case next.app.Vec != nil:
			next.node.Append(&next.app)
		default:
			o.waiting[id] = o.waiting[id][i:]
			return
		}
	}
	delete(o.waiting, id)
}
