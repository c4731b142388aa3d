// Package health says what is wrong with a cluster, and records what happens in it.
//
// A Monitor publishes what only its server can see, merges that with the catalog's state
// into one list of problems (status, doctor, /healthz, metrics, the webhook), and follows the defects
// of media until they are repaired. An EventLog writes events to the catalog at a limited
// rate, in which each class of events has its own share.
package health
