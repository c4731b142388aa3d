package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// freezeWait is how long a freeze waits for its hosts, and a watch for a change.
	freezeWait = 20 * time.Second
	// freezeLife is how long a freeze lasts without a thaw, and how much longer a host counts as
	// watching than its watch can last.
	freezeLife = 30 * time.Second
	// maxFreezeWatchers bounds the hosts that watch one medium.
	maxFreezeWatchers = 1024
)

// freezeSet has the freezes and watchers of this server's media. They are only in memory: watchers
// find a new primary by themselves, and thaw when they do. The zero value is ready for use.
type freezeSet struct {
	mu    sync.Mutex
	media map[atoll.MediumID]*mediumFreeze
	swept time.Time
}

type mediumFreeze struct {
	id      string // id identifies the wanted freeze, until expires.
	expires time.Time
	hosts   map[string]*freezeAnswer
	changed chan struct{} // changed is closed and replaced at each change.
}

// freezeAnswer is what a host said last.
type freezeAnswer struct {
	id, failure string
	expires     time.Time
}

func (m *mediumFreeze) wanted() string {
	if time.Now().Before(m.expires) {
		return m.id
	}
	return ""
}

func (m *mediumFreeze) notify() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *mediumFreeze) dropSilentHosts() {
	now := time.Now()
	maps.DeleteFunc(m.hosts, func(_ string, a *freezeAnswer) bool { return !now.Before(a.expires) })
}

// with runs fn on a medium's state, and returns a channel that is closed at its next change.
func (s *freezeSet) with(medium atoll.MediumID, fn func(*mediumFreeze)) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.swept) > freezeLife {
		s.swept = time.Now()
		maps.DeleteFunc(s.media, func(_ atoll.MediumID, m *mediumFreeze) bool {
			m.dropSilentHosts()
			return len(m.hosts) == 0 && m.wanted() == ""
		})
	}
	m := s.media[medium]
	if m == nil {
		if s.media == nil {
			s.media = map[atoll.MediumID]*mediumFreeze{}
		}
		m = &mediumFreeze{hosts: map[string]*freezeAnswer{}, changed: make(chan struct{})}
		s.media[medium] = m
	}
	fn(m)
	return m.changed
}

// watchers lists the hosts that watch a medium.
func (s *freezeSet) watchers(medium atoll.MediumID) (hosts []string) {
	s.with(medium, func(m *mediumFreeze) {
		m.dropSilentHosts()
		hosts = slices.Sorted(maps.Keys(m.hosts))
	})
	return hosts
}

// freeze replaces the wanted freeze, and waits until all hosts have carried it out. If it fails, it thaws.
func (s *freezeSet) freeze(ctx context.Context, medium atoll.MediumID, id string, hosts []string) (err error) {
	if len(hosts) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, freezeWait)
	defer cancel()
	s.with(medium, func(m *mediumFreeze) {
		m.id, m.expires = id, time.Now().Add(freezeLife)
		m.notify()
	})
	for err == nil {
		silent := ""
		changed := s.with(medium, func(m *mediumFreeze) {
			for _, host := range hosts {
				if a := m.hosts[host]; a == nil || a.id != id {
					silent = host
				} else if a.failure != "" {
					err = fmt.Errorf("on %s: %q: %w", host, a.failure, atoll.ErrUnavailable)
				}
			}
		})
		if err != nil {
			break
		}
		if silent == "" {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			err = api.WithHint(fmt.Errorf("%s has not frozen it in time: %w", silent, atoll.ErrUnavailable), "check that the CSI driver runs there")
		}
	}
	s.thaw(medium, id)
	return err
}

func (s *freezeSet) thaw(medium atoll.MediumID, id string) {
	s.with(medium, func(m *mediumFreeze) {
		if m.id == id {
			m.id = ""
			m.notify()
		}
	})
}

// watch records a host's answer, and returns the wanted freeze when that is another one, after
// freezeWait, or within a second when this server is not the primary. A host whose ctx ends has left.
func (s *freezeSet) watch(ctx context.Context, medium atoll.MediumID, host string, answer freezeAnswer, isPrimary func() bool) (wanted string, err error) {
	end := time.Now().Add(freezeWait)
	answer.expires = end.Add(freezeLife)
	s.with(medium, func(m *mediumFreeze) {
		if m.hosts[host] == nil && len(m.hosts) >= maxFreezeWatchers {
			err = fmt.Errorf("%d hosts already watch the medium: %w", maxFreezeWatchers, atoll.ErrBusy)
			return
		}
		m.hosts[host] = &answer
		m.notify()
	})
	if err != nil {
		return "", err
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for done := false; ; {
		changed := s.with(medium, func(m *mediumFreeze) { wanted = m.wanted() })
		if done || wanted != answer.id {
			return wanted, nil
		}
		select {
		case <-changed:
		case now := <-tick.C:
			done = !now.Before(end) || !isPrimary()
		case <-ctx.Done():
			s.with(medium, func(m *mediumFreeze) {
				if m.hosts[host] == &answer {
					delete(m.hosts, host)
				}
			})
			return "", fmt.Errorf("watch freezes: %w", atoll.ErrClosed)
		}
	}
}
