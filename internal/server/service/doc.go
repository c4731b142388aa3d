// Package service implements the control API, with one type for each service of atoll.proto. New gives
// each what it uses. Packages mirror, signon and frontend/files have their own services; package manage
// has the calls that background work makes too; package api is the transport.
//
// The life of a call about a medium: its name is looked up in the catalog; if another
// server is the primary, the call is forwarded there; otherwise the medium is opened here,
// or shared, and asked.
//
// Rules:
//
//   - Who calls is found out in api's caller.go, and whether they may is decided before
//     the call, by its row in rpcs.go. The same row says whether it is forwarded.
//   - A medium in use (an NBD client, an import) is not renamed, removed or replaced:
//     ErrBusy. A removed one stays in the trash until it is restored, or purged by its
//     user, by time, or for lack of space.
//   - Every refusal has its kind and, where something can be done about it, a hint.
//   - Mutexes are held for memory work only; taskSet.mu before task.mu, else they never nest.
package service
