// Package redis connects the Redis gateway to the cluster: it listens, logs users in, and
// opens their databases here or at the primary. It also tells Sentinel clients where to connect.
package redis
