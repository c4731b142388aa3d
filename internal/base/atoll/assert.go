package atoll

import "fmt"

// AssertionError is the value with which Assert panics. Code that recovers from panics passes it on.
type AssertionError string

// Error implements error.
func (e AssertionError) Error() string { return "assertion failed: " + string(e) }

// Assert stops the process when cond is false: a wrong internal state must not
// live long enough to acknowledge a wrong byte.
func Assert(cond bool, format string, args ...any) {
	if !cond {
		panic(AssertionError(fmt.Sprintf(format, args...)))
	}
}
