// Package signon lets users sign in at an OpenID Connect provider, and ends their access when the provider no longer
// admits them.
//
// A sign-in uses the authorization code flow with PKCE, state and nonce, as a confidential client. All three values are
// hashes of a random text that only the console or the terminal keeps (flow). So servers store nothing about a sign-in
// that has begun, and any of them can finish it.
//
// An account is a catalog.User that is bound to an issuer and a subject. The first sign-in creates it under a name that
// nobody has, and it keeps that name. All decisions take effect by writing that record, as for a local user.
//
// The leader redeems each account's refresh token periodically, and reads its groups again (Service.Run). A refusal
// suspends the account immediately, and is final when the grace period ends. Without a clear answer, the account works until
// then. No answer keeps an account working for longer than the login life after its last sign-in.
//
// The provider's metadata and keys are read again for each sign-in, so a key that it withdraws is refused immediately.
package signon
