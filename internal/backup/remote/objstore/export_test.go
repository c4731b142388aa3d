package objstore

import (
	"context"
	"fmt"
	"net"
	"os"
)

// DialOnly makes an S3 store fail instead of connecting to any other address.
func DialOnly(s Store, allowed string) {
	s.(*s3).transport.base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != allowed {
			return nil, fmt.Errorf("the test forbids a connection to %s", address)
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
}

// WatchSyncs makes a directory store call fn instead of syncing a file.
func WatchSyncs(s Store, fn func(*os.File) error) { s.(*directory).sync = fn }

// StandardVersionListing is for the fuzz test.
func StandardVersionListing(page []byte) ([]byte, error) { return standardVersionListing(page) }
