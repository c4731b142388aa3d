package wire

import "sync/atomic"

// MaxBookkeeping is how many creations, fences, seals and deletions run at once for one connection. They have workers
// of their own, so that many can share a flush, and reads do not wait for those flushes.
const MaxBookkeeping = 256

// workers runs some of a session's jobs.
type workers struct {
	work  chan *job    // Its buffer holds every job.
	idle  atomic.Int32 // This many workers wait.
	count int          // It belongs to the receiving goroutine.
	limit int
}

// start gives a job to a worker, and makes one if none is idle and there may be more. It does not wait.
func (c *session) start(j *job) {
	pool := &c.general
	if j.method.bookkeeping() {
		pool = &c.bookkeeping
	}
	if pool.idle.Load() <= int32(len(pool.work)) && pool.count < pool.limit {
		pool.count++
		c.wg.Go(func() { c.worker(pool) })
	}
	pool.work <- j
}

func (c *session) worker(pool *workers) {
	for {
		pool.idle.Add(1)
		j, ok := <-pool.work
		pool.idle.Add(-1)
		if !ok {
			return
		}
		j.res = response{}
		buf := c.execute(j, &j.res)
		c.answer(j, buf)
		c.out.signal()
	}
}
