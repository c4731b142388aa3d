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
	// RenewTimeout is how long a renewal may take without suspending the session.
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

// These times keep mounts from answering with stale data.
const (
	// MountCacheTime is the longest time for which a kernel may cache an answer that can change.
	MountCacheTime = time.Second
	// MountCacheMargin allows for the time until a kernel starts to count, and for its coarse clock.
	MountCacheMargin = 250 * time.Millisecond
	// ReadLeaseQuiet is how long a change keeps other clients from leasing the inode.
	ReadLeaseQuiet = 3 * time.Second
	// ResignWait is how long a primary that has stopped serving a file system waits before it releases the head.
	ResignWait = LeaseUse
	// RecallWait is how long a change waits for the kernel that has the cache lease.
	RecallWait = 10 * time.Second
	// RelayPingAfter is how long a call to that kernel's relay may take before the relay is pinged.
	RelayPingAfter = time.Second
	// RelayPingWait is how long the relay then has to answer.
	RelayPingWait = 7 * time.Second

	cacheSpan = MountCacheTime + MountCacheMargin

	// Otherwise a kernel with a slow clock would use an answer after the primary has taken it for expired.
	_ = uint64(MountCacheMargin - MountCacheTime*driftPercent/100)
	// Otherwise a revoked lease's record, which stays for MountCacheTime, could be renewed and still count as revoked.
	_ = uint64(ReadLeaseQuiet - (cacheSpan + MountCacheTime) - 1)
	// Otherwise kernels would still answer from their caches while the successor changes files.
	_ = uint64(ResignWait - cacheSpan)
	// Otherwise a change would stop waiting while a dead relay still has the cache lease.
	_ = uint64(RecallWait - (RelayPingAfter + RelayPingWait) - 1)
)

// These times let a mount keep its changes and locks through a crash.
const (
	// MountGrace is how long a crashed session with a token keeps others from changes and locks.
	MountGrace = 3 * time.Second
	// LiveMountGrace is the same limit if the mount is probably alive: for each step of its recovery, and if
	// it was on another machine than the primary that has crashed.
	LiveMountGrace = 15 * time.Second
	// MountLockGrace is how long a parked or disconnected session may keep others from a lock, while the file system is open.
	MountLockGrace = 30 * time.Second
	// MaxMountPause is how long a mount usually waits to resume its session. The file system keeps a parked
	// session twice as long, because the clocks of servers may differ.
	MaxMountPause = 2 * time.Minute

	// Otherwise a mount would lose its session to a contended lock while its replay is still awaited.
	_ = uint64(MountLockGrace - max(MountGrace, LiveMountGrace))
	// Otherwise a crashed session would end, and lose its locks, before their grace is over.
	_ = uint64(MaxMountPause - MountLockGrace)
)

// These times keep S3 from accepting a permission that was withdrawn.
const (
	// S3CacheTime is how long a server may use an access key or a bucket's record, counted from before it read them.
	S3CacheTime = 200 * time.Millisecond
	// S3RevokeWait is how long whoever withdraws a permission waits before reporting success.
	S3RevokeWait = 210 * time.Millisecond

	// Otherwise a server with a slow clock would still accept the permission afterwards.
	_ = uint64(S3RevokeWait - S3CacheTime*(100+driftPercent)/100)
)
