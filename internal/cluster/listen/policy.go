package listen

import (
	"cmp"
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api"
)

// Login is an operator's choice of whether a gateway's clients must authenticate.
type Login int

// A login is required of all but the trusted accounts on loopback (the default), always, or never.
const (
	LoginUnlessTrusted Login = iota
	LoginAlways
	LoginNever
)

// Policy is what clients must do before they are served.
type Policy struct {
	TLS bool // TLS requires clients to encrypt.
	// Login requires all clients to authenticate, and Open none. With neither, it depends on the client: ask CheckTrust.
	Login, Open bool
}

// PolicyFor returns the policy of a gateway that listens on addrs, as they are configured.
// Every address but loopback needs TLS, and a login unless the operator has chosen otherwise.
// That includes "unix:/path", since nothing is known of who can reach the file.
func PolicyFor(login Login, addrs ...string) Policy {
	exposed := false
	for _, addr := range addrs {
		exposed = exposed || !Loopback(addr)
	}
	return Policy{TLS: exposed, Login: login == LoginAlways || login == LoginUnlessTrusted && exposed, Open: login == LoginNever}
}

var errLoginRequired = errors.New("every client of this address must log in")

// CheckTrust returns nil if the client of a connection (WithPeer) is who it says, without a login. Otherwise the
// error tells the client why not.
func (p Policy) CheckTrust(ctx context.Context) error {
	peer := api.PeerOf(ctx)
	switch {
	case p.Login:
		return errLoginRequired
	case p.Open || peer.Trusted:
		return nil
	}
	return cmp.Or(peer.Distrust, errLoginRequired)
}
