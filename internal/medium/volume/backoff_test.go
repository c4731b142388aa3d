package volume

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestCompactionBacksOffWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b spaceBackoff
		attempts := func(length time.Duration) (n int) {
			for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(hardRest) {
				if !b.waits(100) {
					n++
					b.note(atoll.ErrNoSpace, 100)
				}
			}
			return n
		}
		if n := attempts(time.Second); n != 10 {
			t.Errorf("%d attempts in the first second", n)
		}
		if n := attempts(time.Hour); n < 360 || n > 460 {
			t.Errorf("%d attempts in an hour", n)
		}
		b.note(atoll.ErrNoSpace, 50)
		if !b.waits(100) || b.waits(101) {
			t.Error("the pause must end if, and only if, more is free than at any failure")
		}
		b.note(nil, 100)
		if n := attempts(time.Second); n != 10 {
			t.Errorf("%d attempts in the second after a success", n)
		}
		time.Sleep(time.Hour)
		if n := attempts(time.Second); n != 10 {
			t.Errorf("%d attempts in a second, an hour after the last failure", n)
		}
	})
}
