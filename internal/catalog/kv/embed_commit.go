package kv

import "time"

// A change is durable once it is in etcd's log, where concurrent changes share a flush. The member's database follows in
// commits, each of which takes two flushes and many seeks, and holds up all reads and so the renewals of leases. etcd
// would pause for 100 ms between commits, and thus spend most of a slow disk's time on them. But a long pause for every
// disk would let ReadStopped miss more than it need. So the pause follows what the last commit took.
const (
	minCommitPause = 100 * time.Millisecond
	maxCommitPause = 8 * time.Second
	// commitShare says that commits get 1/commitShare of the time.
	commitShare = 10
	// backendInterval is the pause of etcd's own commits, which remain for changes without a revision.
	backendInterval = 30 * time.Second
)

// database is the part of etcd's store that commitDatabase needs.
type database interface {
	Rev() int64
	Commit()
}

// commitDatabase commits a member's database while that changes, until stop is closed. It also calls changed soon after
// each change.
func commitDatabase(db database, changed func(), stop <-chan struct{}) {
	var committed int64
	var due time.Time
	for {
		select {
		case <-time.After(minCommitPause):
		case <-stop:
			return
		}
		rev := db.Rev()
		if rev == committed {
			continue
		}
		if changed(); !time.Now().Before(due) {
			start := time.Now()
			db.Commit()
			committed, due = rev, time.Now().Add(min((commitShare-1)*time.Since(start), maxCommitPause))
		}
	}
}
