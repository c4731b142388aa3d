// Package retry has the pauses between attempts: a sleep that ends with its context, and
// exponential backoff. Callers decide what is retried, and for how long.
//
// The pauses have no jitter, so that a simulation repeats from its seed.
package retry
