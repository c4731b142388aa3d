// Package member manages a server's membership in its cluster.
//
//   - Home is the data directory: its lock, the server's certificate and, on a controller,
//     the CA.
//   - Membership reaches etcd (embedded, through tunnels to controllers, or external),
//     maintains it, takes and leaves the controller role, admits servers, renews and
//     revokes certificates and rotates the CA. It serves the calls of the API about these.
//   - RootTokens decides which servers' root tokens count.
//   - Peers are clients of the other servers' APIs.
//
// It knows nothing of disks or media. Its mutexes are held for memory work only, except
// that of Home, which covers writing the server's record.
package member
