package clienttest

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// Timeout bounds every wait. It is long, because no test asserts speed.
const Timeout = 2 * time.Minute

// Eventually waits until ok returns true, for Timeout at most.
func Eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for begun := time.Now(); !ok(); {
		if virtualtest.Active() { // Polls are most of what a long wait costs.
			time.Sleep(time.Since(begun) / 20)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("%s: not within %v", what, Timeout)
		}
	}
}

// NoError stops the test on an error.
func NoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Succeeds returns a function that takes a call's results and stops the test on an error.
func Succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// ErrorOf returns the error of a call's two results.
func ErrorOf(_ any, err error) error { return err }

// WantError fails the test unless err is of the given kind.
func WantError(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("error %v, want %v", err, kind)
	}
}

// WantResult returns a function that takes a call's results and compares them with want.
func WantResult(t *testing.T, want any) func(got any, err error) {
	t.Helper()
	return func(got any, err error) {
		t.Helper()
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, %v, want %#v", got, err, want)
		}
	}
}
