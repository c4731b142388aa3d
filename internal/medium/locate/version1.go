package locate

import (
	"context"
	"io"
	"net"
)

// ALPNVersion1 names the protocol of release 0.3.0. Its NBD gateways would keep dialing a server that does not accept it.
const ALPNVersion1 = "atoll-locate/1"

// RefuseVersion1 answers each of their requests with no extents, so that they forward the read.
func RefuseVersion1(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	request, refusal := make([]byte, 44), make([]byte, 4)
	for {
		if _, err := io.ReadFull(conn, request); err != nil || send(conn, refusal) != nil {
			return
		}
	}
}
