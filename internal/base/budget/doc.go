// Package budget divides a server's memory (--memory) among everything that uses it.
//
// A Pool has one Share for each row of the table in table.go. There are four kinds:
//
//   - Requests hold a Claim on their gateway's share. When that is used up they wait, and
//     are refused after MaxWait, unless they use WaitUnbounded, as those of NBD do.
//   - Buffers of media are Parts of a share: each medium may use what the others leave,
//     and an equal part in any case. Its writers wait for it to drain its own buffers.
//   - Caches have no memory of their own. Pool.Run gives them what everything else leaves,
//     and takes it back when that grows.
//   - The remainder is for work that is refused immediately if it does not fit. It may displace the caches, and nothing else.
//     Whatever such work fails to count is measured, and so lowers its limit.
//
// Memory that no share counts (the catalog, open media, idle connections, background work) is measured. It
// displaces caches first, then lowers the limits of requests and buffers, and when it leaves nothing,
// Pool.Admit refuses more media and connections, except those that fail over.
//
// # Invariants
//
//	B1  One claim of a share at a time may exceed its limit, and never waits. So a request of
//	    any size can finish, and requests that hold a part of what they need cannot deadlock.
//	B2  A request waits for one share only, and holds no lock or turn of a medium meanwhile.
//	    The layers below gateways never wait for another's memory, except that compactions of
//	    indexes take turns of bounded length. So what was admitted can finish.
//	B3  Requests that another server forwards have shares of their own, or never wait. Otherwise two
//	    servers could fill their shares with requests that wait for each other.
//	B4  Small requests are not counted and never wait behind large ones. Each gateway states
//	    how much a connection may use in this way.
//	B5  A request that waits in a Window waits only for earlier ones of that window. So a mount
//	    that hangs slows the others to their floors, but stops none.
//
// A nil Pool has nil shares, and claims on a nil Share always succeed.
package budget
