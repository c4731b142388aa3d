package host

import "golang.org/x/sync/errgroup"

// queueDepth is how many requests of a Queue are at the disk at once. One at a time, each would wait for somebody
// else's flush, which can take 100 ms. Without a limit, others such as the catalog's log would wait for all of them.
const queueDepth = 8

// Queue runs small requests to one disk side by side. The zero value is ready. It belongs to one goroutine.
type Queue struct{ running *errgroup.Group }

// Go starts a request, once there is a place for it.
func (q *Queue) Go(request func()) {
	if q.running == nil {
		q.running = new(errgroup.Group)
		q.running.SetLimit(queueDepth)
	}
	q.running.Go(func() error {
		request()
		return nil
	})
}

// Wait returns when all requests have ended.
func (q *Queue) Wait() {
	if q.running != nil {
		_ = q.running.Wait() // Requests keep their own errors.
	}
}
