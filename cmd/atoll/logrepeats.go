//go:build linux

package main

import (
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"sync"
	"time"
)

const (
	// repeatPause is the least time between two equal lines.
	repeatPause = time.Minute
	// maxRemembered bounds each generation of remembered lines.
	maxRemembered = 4096
)

// repeatFilter writes a line at most once in repeatPause, and then adds how often it was left out. Lines are
// equal if they differ only in times and durations. Debug lines always pass.
type repeatFilter struct {
	slog.Handler
	scope string // scope holds the attributes and groups that the handler has.
	lines *recentLines
}

// recentLines forgets the previous generation when the current one is full.
type recentLines struct {
	seed              maphash.Seed
	mu                sync.Mutex
	current, previous map[uint64]recentLine
}

type recentLine struct {
	written time.Time
	omitted int
}

func withoutRepeats(h slog.Handler) slog.Handler {
	return repeatFilter{Handler: h, lines: &recentLines{seed: maphash.MakeSeed(), current: map[uint64]recentLine{}}}
}

// Handle implements slog.Handler.
func (f repeatFilter) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelInfo {
		return f.Handler.Handle(ctx, r)
	}
	text := fmt.Appendln(nil, f.scope, r.Level, r.Message)
	r.Attrs(func(a slog.Attr) bool {
		if kind := a.Value.Kind(); kind != slog.KindDuration && kind != slog.KindTime {
			text = fmt.Appendln(text, a)
		}
		return true
	})
	omitted, due := f.lines.admit(maphash.Bytes(f.lines.seed, text), r.Time)
	if !due {
		return nil
	}
	if omitted > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeated", omitted))
	}
	return f.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (f repeatFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return repeatFilter{f.Handler.WithAttrs(attrs), fmt.Sprint(f.scope, attrs), f.lines}
}

// WithGroup implements slog.Handler.
func (f repeatFilter) WithGroup(name string) slog.Handler {
	return repeatFilter{f.Handler.WithGroup(name), f.scope + name + ".", f.lines}
}

// admit reports whether a line is to be written now, and how often it was left out since it last was.
func (l *recentLines) admit(key uint64, now time.Time) (omitted int, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line, known := l.current[key]
	if !known {
		line, known = l.previous[key]
		if len(l.current) >= maxRemembered {
			l.previous, l.current = l.current, map[uint64]recentLine{}
		}
	}
	if known && now.Sub(line.written).Abs() < repeatPause {
		l.current[key] = recentLine{line.written, line.omitted + 1}
		return 0, false
	}
	l.current[key] = recentLine{written: now}
	return line.omitted, true
}
