package fuse

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestWatchdog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &watchdog{}
		replaced := make(chan struct{}, 2)
		w.replace = func() { replaced <- struct{}{} }
		want := func(took time.Duration, wantRan bool, wantErr error) {
			t.Helper()
			if ran, err := w.run(func() { time.Sleep(took) }); ran != wantRan || err != wantErr {
				t.Fatalf("an answer of %v: got %v, %v, want %v, %v", took, ran, err, wantRan, wantErr)
			}
		}
		for range 100 {
			want(slowInline, true, nil)
		}
		for range 3 {
			want(slowBurst*2/5, true, nil)
		}
		want(0, false, nil)
		time.Sleep(time.Second)
		want(3*watchTick, true, errReplaced)
		time.Sleep(time.Second)
		want(0, true, nil)
		if time.Sleep(time.Second); len(replaced) != 1 {
			t.Errorf("%d readers were started, want 1", len(replaced))
		}
	})
}

func TestBlockedRequestHoldsUpNoOther(t *testing.T) {
	p := newPrimary(t)
	m := p.mountCounted(t, Options{})
	no(t, errors.Join(unix.Mkdir(m.Dir()+"/a", 0o755), unix.Mkdir(m.Dir()+"/b", 0o755)))
	made, looked := make(chan error, 1), make(chan error, 1)
	m.count(func() {
		no(t, p.f.Freeze(t.Context(), func(context.Context) error {
			go func() { made <- unix.Mkdir(m.Dir()+"/a/x", 0o755) }()
			eventually(t, func() error {
				if m.requests[opMkdir].Load() == 0 {
					return errors.New("the relay has sent no MKDIR")
				}
				return nil
			})
			go func() { looked <- unix.Access(m.Dir()+"/b/x", unix.F_OK) }()
			select {
			case <-looked:
				return nil
			case <-time.After(20 * time.Second):
				return errors.New("a lookup waits for a change of another directory")
			}
		}))
	})
	no(t, <-made)
}
