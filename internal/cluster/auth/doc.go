// Package auth authenticates users and decides what they may use.
//
// A gateway describes its client by a Credential: a certificate, a volume's key, a user who
// logged in, or trust. Service.Identify turns that into a Principal, and Principal.Can is the one
// rule for all gateways and the control API: the owner, an administrator, or a user with a grant
// (catalog.Grant), which allows only Read or Write. MiMei's rights
// and Curve's rules for directories are applied on top of it. MiMei's can give more than ownership
// does, so it acts as a Principal that keeps its directory (Principal.Dir).
//
// Whatever keeps a Right beyond the moment of its authorization registers with Service.Hold: a connection, a
// running request, a mount, a cached handle, a lock or a session. Service.Review decides each such right again, by
// Admit and the rules that have allowed it, and ends its holder if it is lost. The contexts of api.Grant are
// holders that a user's logins share.
//
//   - AU1: The first review after a holder registers checks it, so no change is missed that came after its authorization.
//   - AU2: A holder is judged only by records that were read after it registered.
//   - AU3: A record that cannot be read ends nothing, and is read again by the next review.
//   - AU4: Every holder is checked again and again, whether or not a watch reports a change. A watch only hastens that.
//
// After a restore, records may have rights that had ended. Admit then refuses everybody (catalog.AccessPause), which leaves
// only the clients that are Trusted.
//
// Users are records of the catalog. Hashing a password takes 19 MiB, so all of it goes
// through a few slots, and a password that was right is remembered as a keyed hash. Every check of a password takes
// its turn among the attempts with that name from that address, and wrong ones space the turns out (guesses).
package auth
