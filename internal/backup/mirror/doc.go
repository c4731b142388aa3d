// Package mirror keeps groups of media in step between two clusters.
//
// Each cluster has a record of the mirror (catalog.Mirror) with its role and its snapshots. A
// snapshot is a hidden version of each medium; its random ID names the same bytes in both
// clusters. The follower does the work: it tells the other cluster which snapshots it has, gets
// the newest common one and a newer one (source.go), receives the pages in which they differ
// (receive.go), and publishes the new one by a single change of its record (follow.go).
//
// The source's named, protected and released versions come along (copyversions.go).
//
// The leader runs that at the mirror's interval (run.go); commands run it too, at any server.
// Nothing relies on there being only one of them: each decision is a compare-and-set of the record,
// and each medium is changed at its primary, one step at a time, by what the record says then (step.go).
//
// # Invariants
//
//	MR1  A snapshot enters the record only when every medium has its version, durably. Its ID is in
//	    the record, as the pending one, before the first of them is made.
//	MR2  A source makes a snapshot only when the follower has its newest or gives that up, and keeps the
//	    newest one that the follower has. So they always have one in common, and few exist.
//	MR3  A follower replaces its current snapshot only by one that grew from the same bytes, or after
//	    the operator has had it saved as visible versions.
//	MR4  A follower's working states are reset to its current snapshot before they become writable.
//	    Those of a source are never reset.
//	MR5  Without force, a cluster becomes the source only if the other was a follower after this one
//	    had ceased to be one, and had no snapshot that this one lacks.
//	MR6  Progress counts only from the medium's newest primary that has begun to receive.
//	MR7  A record that is behind its media, after a restore of the catalog, neither makes a part of a
//	    transfer writable nor discards what clients wrote before a demotion (marks.go) or after a promotion.
//	MR8  A conflict is judged from both records as they were at one moment, and enters each only if its
//	    role and current snapshot are still those (conflict.go). No decision about data depends on it.
//	MR9  A snapshot is published only after the rules, owners and access keys of its buckets (buckets.go). A
//	    cluster accepts no key that a mirror has brought, and gets no user, until that mirror is promoted.
//	MR10 A follower deletes a visible version only if the source of this mirror has listed it since the last change of
//	    roles, and a later list of the same medium lacks it. A version that the source never had therefore stays.
//	MR11 Versions pass through a working state only while the record has no progress in it. A version
//	    becomes visible whole and with its attributes, and its failure does not keep a snapshot from arriving.
//	MR12 Versions delay a snapshot by about one interval at most, and the first one not at all. They leave a
//	    quarter of the space free, and no promotion waits for their backlog (versionlimits.go).
package mirror
