package db

import "context"

// FlushIndex tries to write a long write-ahead log out as tables. Clients go on meanwhile. It must
// not run concurrently with Close or Abort.
func (db *DB) FlushIndex(ctx context.Context) {
	if !db.closed.Load() && db.Err() == nil {
		db.index.Shorten(ctx)
	}
}
