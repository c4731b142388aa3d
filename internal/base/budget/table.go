package budget

// Name names a share, also in metrics and messages.
type Name string

// These constants name the shares.
const (
	NBD            Name = "nbd"
	NBDForwarded   Name = "nbd-forwarded"
	Redis          Name = "redis"
	RedisForwarded Name = "redis-forwarded"
	MiMei          Name = "mimei"
	MiMeiAnonymous Name = "mimei-anonymous"
	HTTP           Name = "http"
	Remotes        Name = "remotes"
	Mirrors        Name = "mirrors"

	Commands Name = "commands"

	WriteCache Name = "write-cache"
	ReadAhead  Name = "read-ahead"
	Memtables  Name = "memtables"

	Blocks         Name = "blocks"
	Maps           Name = "maps"
	Records        Name = "records"
	DatabaseIndex  Name = "database-index"
	FileIndex      Name = "file-index"
	Inodes         Name = "inodes"
	SegmentIndexes Name = "segment-indexes"
	SegmentTables  Name = "segment-tables"
	Imports        Name = "imports"
	Copies         Name = "copies"
	Forwarding     Name = "forwarding"
	Journals       Name = "journals"
	RedisCaches    Name = "redis-caches"
	Checks         Name = "checks"

	MountRequests Name = "mount-requests"
	MountNodes    Name = "mount-nodes"
	Replication   Name = "replication"
	NBDShared     Name = "nbd-shared"
	MiMeiListings Name = "mimei-listings"
	Compactions   Name = "compactions"
	Stripes       Name = "stripes"
	Compression   Name = "compression"
)

type kind int

const (
	requests kind = iota
	buffers
	cache
	remainder
)

type row struct {
	name    Name
	kind    kind
	percent int64
}

// table has every share, with its limit in percent of the usable memory. Requests and buffers
// add up to less than 100. The other kinds get what is not in use, so theirs are only upper bounds.
func table() []row {
	return []row{
		{NBD, requests, 8},
		{NBDForwarded, requests, 5},
		{Redis, requests, 8},
		{RedisForwarded, requests, 4},
		{MiMei, requests, 8},
		{MiMeiAnonymous, requests, 3}, // This covers large requests without a user's session.
		{HTTP, requests, 6},
		{Remotes, requests, 5}, // This covers pages on their way to or from a store.
		{Mirrors, requests, 3}, // This covers pages on their way to or from another cluster.

		{Commands, remainder, 50}, // This covers what large commands of databases gather and change.

		{WriteCache, buffers, 12}, // Volumes and file systems share this cache.
		{ReadAhead, buffers, 4},
		{Memtables, buffers, 22}, // This covers Pebble in databases and file systems.

		{Blocks, cache, 80},
		{Maps, cache, 40},
		{Records, cache, 80},
		{DatabaseIndex, cache, 30},
		{FileIndex, cache, 30},
		{Inodes, cache, 10},
		{SegmentIndexes, cache, 20},
		{SegmentTables, cache, 20}, // This covers remaps, and what clones and versions have read of segment tables.
		{Copies, cache, 10},        // This covers what was read from open copies in stores.
		{RedisCaches, cache, 20},   // This covers compiled scripts, idle interpreters and the keys that clients cache.
		{Checks, cache, 10},        // This covers the working memory of running checks.
		// Forwarding covers batches that pass between replicas. Nothing waits for it: their senders go around a refusal.
		{Forwarding, cache, 12},
		// Journals covers the journals of mounts. They shrink at their checkpoints, for which their writers wait.
		{Journals, cache, 25},
		{MountRequests, cache, 6},  // Each mount has windows on this share.
		{MountNodes, cache, 10},    // This covers the record of the files that the kernels of mounts have cached.
		{Replication, cache, 20},   // This covers other servers' requests to this server's disks. Their senders wait.
		{NBDShared, cache, 10},     // This covers memory that local clients read from. Without it they use their sockets.
		{MiMeiListings, cache, 10}, // This covers entries that MFReaddir has not returned yet.
		{Compactions, cache, 15},   // This covers the buffers of Pebble's compactions, which wait for it.
		{Stripes, cache, 10},       // This covers further connections between servers, which work without them.
		{Compression, cache, 20},   // This covers compressed blocks on their way to nodes. Without it they are compressed twice.
		// Imports covers the records that imports sort. They are written out only as more arrive, so the limit is
		// what requests and buffers always leave.
		{Imports, cache, 12},
	}
}

const (
	// MinMemory is the smallest budget that a server can stay within. With less, only the caches shrink
	// further, and media and connections are never refused.
	MinMemory = 320 << 20
	// programBytes allows for resident memory beyond the heap's limit: code, the catalog's mapped file, and
	// garbage that is collected late.
	programBytes = 64 << 20
	// minHeap is added to half of the server's memory to give the lower bound of heapLimit.
	minHeap = 96 << 20
	// maxHuge bounds the huge pages, in which the large buffers of all shares lie.
	maxHuge = 64 << 20
)

// heapLimit returns how large the heap and the huge pages may become together.
func heapLimit(memory int64) int64 { return max(memory-programBytes, memory/2+minHeap) }

// hugeLimit returns how much of heapLimit may be huge pages.
func hugeLimit(memory int64) int64 { return min(memory/16, maxHuge) }

// usable returns the limit on live memory. The garbage collector works harder as free memory shrinks, so a
// quarter of the heap is left to it.
func usable(memory int64) int64 { return (heapLimit(memory) - hugeLimit(memory)) * 3 / 4 }
