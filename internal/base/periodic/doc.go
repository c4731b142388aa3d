// Package periodic runs a server's background jobs, logs their failures, and lists those that keep failing.
// A loop that cannot fail needs only Tick or retry.Every.
package periodic
