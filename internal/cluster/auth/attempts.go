package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Attempt makes guessing slow for a secret that a gateway has compared itself. Nothing may depend on right before it
// returns. It returns ErrDenied unless right is set, and ErrTimeout if too many attempts wait.
func (l *Service) Attempt(ctx context.Context, name, shown string, right bool) error {
	if right {
		return l.attempt(ctx, &l.guesses, name, digest{}, func() error { return nil })
	}
	return l.refuse(ctx, &l.guesses, name, shown)
}

// refuse is attempt for a secret that is wrong.
func (l *Service) refuse(ctx context.Context, g *guesses, name, shown string) error {
	return l.attempt(ctx, g, name, l.digestOf("", shown), func() error {
		return fmt.Errorf("password of user %q is wrong: %w", name, atoll.ErrDenied)
	})
}

// attempt runs every check of a password, and records an event when wrong ones begin to cause delays.
func (l *Service) attempt(ctx context.Context, g *guesses, name string, guess digest, check func() error) error {
	const maxName = 256
	if len(name) > maxName {
		name = fmt.Sprintf("%.*s", maxName, name)
	}
	address, source := sourceOf(ctx)
	delays, err := g.try(ctx, guesser{name, source}, guess, check)
	if delays {
		l.noteRefusal(ctx, address, fmt.Sprintf("logins of %q are delayed after repeated wrong passwords", name))
	}
	return err
}

// NoteRefusedLogin records a failed login at a gateway whose refusals leave no other event.
func (l *Service) NoteRefusedLogin(ctx context.Context, gateway, name string) {
	address, _ := sourceOf(ctx)
	l.noteRefusal(ctx, address, fmt.Sprintf("%s login refused: user %q or its password is wrong", gateway, name))
}

func (l *Service) noteRefusal(ctx context.Context, address, text string) {
	l.Note(api.WithOrigin(ctx, api.Origin{Address: address}), catalog.Event{Class: catalog.RefusalEvents, Kind: "security", Level: "warn", Text: text, Actor: address})
}

// digestOf returns a keyed hash of a password that is tried against a stored hash.
func (l *Service) digestOf(stored, password string) digest {
	mac := hmac.New(sha256.New, l.key[:])
	mac.Write([]byte(stored + "\x00" + password))
	return digest(mac.Sum(nil))
}

// sourceOf returns the address of a client, and the part of it that the client cannot change at will: an IPv4 address,
// an IPv6 network, or on loopback its account.
func sourceOf(ctx context.Context) (address, source string) {
	// One account can have 65,536 subordinate IDs above this one.
	const lastAccount = 65534
	peer := api.PeerOf(ctx)
	address = cmp.Or(api.OriginOf(ctx).Address, peer.Address)
	if peer.Loopback && peer.Address == address {
		return address, "uid " + strconv.Itoa(int(min(peer.UID, lastAccount)))
	}
	parsed, err := netip.ParseAddrPort(address)
	switch ip := parsed.Addr().Unmap(); {
	case err != nil || ip.IsLoopback():
		return address, api.LocalAddress
	case ip.Is6():
		return address, netip.PrefixFrom(ip, 64).Masked().String()
	default:
		return address, ip.String()
	}
}
