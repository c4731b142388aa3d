package listen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Login is an operator's choice of whether a gateway's clients must authenticate.
type Login int

// A login is required of all but the trusted accounts on loopback (the default), always, or never.
const (
	LoginUnlessTrusted Login = iota
	LoginAlways
	LoginNever
)

// LoginOf reads the settings nbd-auth, redis-auth and curve-auth.
func LoginOf(setting string) Login {
	switch setting {
	case "users", "strict":
		return LoginAlways
	case "open", "trust":
		return LoginNever
	}
	return LoginUnlessTrusted
}

// SetSwitch reads a setting that is true to require a login, false to turn it off, or empty.
func (l *Login) SetSwitch(text string) error {
	required, err := strconv.ParseBool(text)
	switch {
	case text == "":
		*l = LoginUnlessTrusted
	case err != nil:
		return fmt.Errorf("want true or false: %w", atoll.ErrInvalid)
	case required:
		*l = LoginAlways
	default:
		*l = LoginNever
	}
	return nil
}

// Switch returns the text that SetSwitch reads.
func (l *Login) Switch() string {
	return map[Login]string{LoginAlways: "true", LoginNever: "false"}[*l]
}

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
		exposed = exposed || !atoll.Loopback(addr)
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
