package cluster

import "time"

// queue serves one request at a time, in the order of arrival.
type queue struct {
	busyUntil time.Time
	used      time.Duration // used sums up the time of all requests.
}

// occupy waits for the queue, and then holds it for some time.
func (q *queue) occupy(cost time.Duration) {
	wait := max(0, time.Until(q.busyUntil)) + cost
	q.busyUntil = time.Now().Add(wait)
	q.used += cost
	time.Sleep(wait)
}

// groupCommit runs one round at a time. Those who come during a round share the next.
type groupCommit struct{ running, next chan struct{} }

// join returns a channel that is closed at the end of a round that has not begun yet.
func (g *groupCommit) join(round func()) <-chan struct{} {
	if g.next == nil {
		before, done := g.running, make(chan struct{})
		g.next = done
		go func() {
			if before != nil {
				<-before
			}
			g.running, g.next = done, nil
			round()
			g.running = nil
			close(done)
		}()
	}
	return g.next
}

// processor is a machine's one core. Code takes no virtual time, so a server pays where it calls the kernel or etcd.
type processor struct {
	queue
	callCost time.Duration // If it is zero, the processor is infinitely fast.
	starved  int           // This counts the faults that hold it to a tenth.
}

// bytesPerCall is how much a processor copies, checks and encrypts in the time of one call.
const bytesPerCall = 32 << 10

// work takes the time of a call that moves some bytes.
func (p *processor) work(bytes int) {
	cost := p.callCost + p.callCost*time.Duration(bytes)/bytesPerCall
	if p.starved > 0 {
		cost *= 10
	}
	if cost > 0 {
		p.occupy(cost)
	}
}

func (p *process) work(bytes int) {
	if !p.dead {
		p.machine.cpu.work(bytes)
	}
}
