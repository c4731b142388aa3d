// Package db is the database: six types of values under keys, in an ordered
// index (Pebble) on a volume.
//
// # Words
//
// A row is what is stored under a key: a string, or the head of a collection (a
// list, hash, set, sorted set or stream), whose elements have records of their own under
// the collection's id, unless they are packed into the row of a small hash or set. A kind is the type of a row. In a *unified* database a key
// has one row, as in Redis; in a *split* one it has a row of each kind. A turn is
// the exclusive use of a database for a moment: all commands run in turns.
//
// # Life of a command
//
//  1. DB.Enter waits for the turn and gives a Tx, whose methods are the commands.
//     They read and change records in memory; what is not there comes from Pebble.
//  2. Tx.Leave ends the turn and tells the Mark that has to be durable before
//     anyone may hear of the results.
//  3. DB.Sync writes the changed records of all turns since the last time as one
//     batch and waits until it is on all copies. Others' turns go on meanwhile.
//
// What is not in memory is mostly known to be nowhere (known), or lies on a shelf beside
// the garbage collector's work (shelf); only the rest is looked for in Pebble. Who knows what
// the next commands will ask for has that read before their turn, side by side (Tx.Ahead).
//
// A long command may pause in its turn (Scheduler), or read from a Snapshot instead.
//
// Update and View do all three. So a thousand changes of one counter between two
// syncs are one record, and a reply costs no more than a map look-up.
//
// # Transactions
//
// Begin opens a Txn on a snapshot. Functions run in it see the snapshot and their
// own changes. Commit looks whether a record that they read or wrote was changed
// by others, and if not runs the same functions again, in one turn on the present
// state: they find what they found before, so the result is the same, and
// counters that others moved need no merging.
//
// # Imports
//
// A Bulk fills an empty database past the turns: it sorts records in memory and gives them to the
// index as tables.
//
// # Invariants
//
//	T1  A batch holds whole units: a command, a function of Update, an EXEC. After
//	    a crash each is there wholly or not at all, and none without the earlier.
//	T2  A row with kind None, or a collection other than a stream without elements, is
//	    not stored.
//	T3  There is one rec in memory for a storage key at a time, and a changed one
//	    stays there until it is in a batch.
//	T4  Values in memory are never changed in place; those given out stay valid.
//	T5  Ids of collections are never used twice, so elements of dropped ones are
//	    only litter until the sweeper has taken them away.
//	T6  After an error of Pebble nothing more is acknowledged: the database has
//	    failed and has to be opened again. Its records read as missing then, so the
//	    results of a turn count only when Sync has returned nil for its Mark.
//	T7  Opening and reading write nothing. What may grow the database is admitted
//	    before it changes anything (Admit); deletions only need Prepare.
//	T8  No reader sees a field whose time has passed, nor a hash that has only such,
//	    whether or not they are removed yet. Their removal is bounded in each unit.
//	T9  A unit that can be rolled back takes a limited amount of memory, beside its largest
//	    value. One that needs more fails with ErrMemory and changes nothing (limit.go).
//	T10 Elements that reach the index before their unit are garbage until its batch stores
//	    their row, and their id is never used again (spill.go).
//
// Locks: Txn.mu, then DB.turn, then DB.groups; neither is held while waiting for a disk, except
// that a turn reads from Pebble what nobody has read ahead, and may first wait for a long batch
// that Sync is giving to Pebble outside of the turns (Tx.enqueue).
package db
