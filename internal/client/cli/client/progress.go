package client

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
)

// Progress shows how far a long task is, on standard error: a bar with rate and
// time left on a terminal, else a line every ten seconds.
type Progress struct {
	w     io.Writer
	name  string
	Total atomic.Int64
	tty   bool
	off   bool
	start time.Time
	done  atomic.Int64
	stop  func()
	ended bool
}

// NewProgress starts showing progress of a task of total bytes (0 = unknown).
func (a *App) NewProgress(name string, total int64) *Progress {
	p := &Progress{w: a.Err, name: name, start: time.Now(),
		tty: IsTerminal(a.Err) && os.Getenv("TERM") != "dumb", off: a.Quiet || a.noProgress}
	p.Total.Store(total)
	if p.off {
		return p
	}
	every := 10 * time.Second
	if p.tty {
		every = 100 * time.Millisecond
	}
	p.stop = periodic.Tick(every, func(context.Context) { p.draw(false) })
	return p
}

// Add counts n more bytes. It may be called concurrently.
func (p *Progress) Add(n int64) { p.done.Add(n) }

// Reach tells that done of total is done.
func (p *Progress) Reach(done, total int64) {
	p.Total.Store(total)
	p.done.Store(done)
}

// Done ends the display, leaving a last line. Further calls do nothing.
func (p *Progress) Done() { p.End(nil) }

// End is Done for a task that may have failed. A failed task leaves no line that looks complete.
func (p *Progress) End(err error) {
	if p.off || p.ended {
		return
	}
	p.ended = true
	p.stop()
	if done := p.done.Load(); done > 0 && (err == nil || done < p.Total.Load()) {
		p.draw(true)
	} else if p.tty {
		fmt.Fprint(p.w, "\r\033[K")
	}
}

// draw prints the state of things.
func (p *Progress) draw(last bool) {
	done, total := p.done.Load(), p.Total.Load()
	took := time.Since(p.start)
	rate := int64(float64(done) / max(took.Seconds(), 0.001))
	tail := fmt.Sprintf("%9s  %9s/s", FormatSize(done), FormatSize(rate))
	if last {
		tail += fmt.Sprintf("  %s", took.Round(10*time.Millisecond))
	} else if total > done && rate > 0 {
		left := time.Duration(float64(total-done) / float64(rate) * float64(time.Second))
		tail += fmt.Sprintf("  %s left", left.Round(time.Second))
	}
	name := Clip(p.name, 20)
	part, percent := 0.0, "    " // The total may be unknown until the end.
	if total > 0 {
		part = min(1, float64(done)/float64(total))
	} else if last {
		part = 1
	}
	if total > 0 || last {
		percent = fmt.Sprintf("%3.0f%%", part*100)
	}
	if !p.tty {
		fmt.Fprintf(p.w, "%s: %s %s\n", name, percent, strings.Join(strings.Fields(tail), " "))
		return
	}
	const width = 20
	full := int(part * width)
	line := fmt.Sprintf("%-10s %s %s %s", name, strings.Repeat("█", full)+strings.Repeat("░", width-full), percent, tail)
	if columns := TerminalWidth(p.w); columns > 0 { // A line that wraps could not be replaced.
		line = Clip(line, columns-1)
	}
	fmt.Fprint(p.w, "\r\033[K", line)
	if last {
		fmt.Fprintln(p.w)
	}
}
