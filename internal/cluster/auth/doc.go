// Package auth authenticates users and decides what they may use.
//
// A gateway describes its client by a Credential: a certificate, a volume's key, a user who
// logged in, or trust. Service.Identify turns that into a Principal, and Principal.Can is the one
// rule for all gateways and the control API: the owner, an administrator, or a user with a grant
// (catalog.Grant), which allows only Read or Write. MiMei's rights
// and Curve's rules for directories are applied on top of it. MiMei's can give more than ownership
// does, so it acts as a Principal that keeps its directory (Principal.Dir).
//
// Access that outlasts a request is bounded by a context (api.Grant, Credential.OnGrant), which
// Service.ReviewGrants ends when the user is removed or demoted, has a new password or loses the grant.
//
// Users are records of the catalog. Hashing a password takes 19 MiB, so all of it goes
// through a few slots, and a password that was right is remembered as a keyed hash.
package auth
