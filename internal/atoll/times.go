package atoll

import "time"

// This file has the times on which safety depends; docs/internals/failover.md explains their mechanisms.
// Each uint64(a - b) asserts a >= b, because a negative constant does not compile. With "- 1" it asserts a > b.
// The checks cover one program: a new value must also suit those of older releases during a rolling upgrade.

// driftPercent bounds how much the rates of two monotonic clocks differ.
const driftPercent = 5

// These times keep two primaries from serving one medium.
const (
	// LeaseTTL is how long a process's lease lives without renewal.
	LeaseTTL = 3 * time.Second
	// LeaseUse is how long a primary may serve after the start of its last renewal, by its own clock.
	LeaseUse = LeaseTTL * 7 / 10
	// RenewEvery is the time between renewals.
	RenewEvery = LeaseTTL / 6
	// RenewTimeout bounds each request of a renewal.
	RenewTimeout = LeaseTTL / 3
	// TakeoverWait is how long a successor waits after the last moment at which a renewal can have started.
	TakeoverWait = LeaseUse * 21 / 20
	// RepairDelay is how long a copyset's new member waits before it copies.
	RepairDelay = LeaseTTL

	maxLeaseUse = LeaseUse * (100 + driftPercent) / 100 // This is LeaseUse by another's clock.

	// Otherwise a primary would still answer reads while its successor writes.
	_ = uint64(TakeoverWait - maxLeaseUse)
	// Otherwise a process would still act on its pins and its leadership after etcd has removed them.
	_ = uint64(LeaseTTL - maxLeaseUse)
	// Otherwise a cut-off primary could delete a segment without fencing the new member, which would bring it back.
	_ = uint64(RepairDelay - maxLeaseUse)
	// Otherwise one lost request to etcd would suspend a healthy primary.
	_ = uint64(LeaseUse - (RenewEvery + RenewTimeout) - 1)
)

// S3CacheTime is how long a server may use an access key or a bucket's record, counted from before it
// read them. Whoever withdraws a permission waits that long before reporting success.
const S3CacheTime = 200 * time.Millisecond
