package kv

import (
	"testing"
	"testing/synctest"
	"time"
)

// slowDatabase takes a time for each commit.
type slowDatabase struct {
	takes    time.Duration
	changing bool
	commits  int
}

func (d *slowDatabase) Rev() int64 {
	if d.changing {
		return int64(1 + d.commits)
	}
	return 1
}

func (d *slowDatabase) Commit() {
	d.commits++
	time.Sleep(d.takes)
}

func TestDatabaseCommitsKeepToTheirShare(t *testing.T) {
	for _, c := range []struct {
		db   slowDatabase
		want int // in a minute
	}{
		{slowDatabase{changing: true}, 600},
		{slowDatabase{changing: true, takes: 200 * time.Millisecond}, 30},
		{slowDatabase{changing: true, takes: 2 * time.Second}, 6},
		{slowDatabase{}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			stop := make(chan struct{})
			time.AfterFunc(time.Minute+time.Millisecond, func() { close(stop) })
			commitDatabase(&c.db, func() {}, stop)
			if c.db.commits != c.want {
				t.Errorf("%+v, want %d commits", c.db, c.want)
			}
		})
	}
}
