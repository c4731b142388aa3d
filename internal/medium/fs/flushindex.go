package fs

import "context"

// FlushIndex tries to write a long write-ahead log out as tables. Clients go on meanwhile.
func (f *FS) FlushIndex(ctx context.Context) {
	if f.enter() != nil {
		return
	}
	defer f.exit()
	if f.Sync(ctx) == nil {
		f.index.Shorten(ctx)
	}
}
