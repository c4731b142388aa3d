package nbd

import "context"

// NBD has no way for a client to say that it will not write. After this option the export is read-only, and an
// exclusive volume admits the client beside its user. A server that does not know the option refuses it.
//
//	option 0x61744f52, no data, before GO
//	  reply ACK
const optReader = 0x61744f52

type readerKey struct{}

// OnlyReads reports whether the client for which Exports.Open is called gets a read-only connection.
func OnlyReads(ctx context.Context) bool {
	only, _ := ctx.Value(readerKey{}).(bool)
	return only
}

// AsReader returns a context for which OnlyReads is true. Exports.Open must then return Info.ReadOnly.
func AsReader(ctx context.Context) context.Context { return context.WithValue(ctx, readerKey{}, true) }
