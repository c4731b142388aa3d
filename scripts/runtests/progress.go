package main

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	progressTime = 10 * time.Second
	lineWidth    = 80
)

// progress prints a line at regular times, so that a run is never silent for long.
type progress struct {
	begun time.Time
	done  chan struct{}
	wg    sync.WaitGroup
}

// startProgress prints what state returns, until stop.
func startProgress(out io.Writer, state func() string) *progress {
	p := &progress{begun: time.Now(), done: make(chan struct{})}
	p.wg.Go(func() {
		tick := time.NewTicker(progressTime)
		defer tick.Stop()
		for {
			select {
			case <-p.done:
				return
			case <-tick.C:
				fmt.Fprintf(out, "%.*s\n", lineWidth, clock(time.Since(p.begun))+" "+state())
			}
		}
	})
	return p
}

// stop returns the time since the start.
func (p *progress) stop() time.Duration {
	close(p.done)
	p.wg.Wait()
	return time.Since(p.begun)
}

// clock formats minutes and seconds.
func clock(d time.Duration) string {
	seconds := int(d.Round(time.Second).Seconds())
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}
