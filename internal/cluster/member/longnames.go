package member

import (
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
)

// A controller of release 0.4.0 or older signs no name of over 64 characters. Members know each other by identity,
// so a server can work without such names, and KeepIdentity asks for them until a controller signs them.

// requestCertificate asks a controller to sign hosts, and again without the long names if those may be why it refuses.
// A refused join leaves its token valid.
func requestCertificate[R any](hosts []string, request func(hosts []string) (R, error)) (R, error) {
	resp, err := request(hosts)
	if short := pki.WithoutLongNames(hosts); errors.Is(err, atoll.ErrInvalid) && len(short) < len(hosts) {
		return request(short)
	}
	return resp, err
}

// requestRenewal is requestCertificate for a member that has a certificate. It keeps that one if another without the
// long names would be no better. signer is the hash of the CA that is to sign, and required is part of hosts.
func requestRenewal[R any](m *pki.Member, signer string, required, hosts []string, request func(hosts []string) (R, error)) (R, error) {
	if m.Due(time.Now()) || m.CAHash() != signer || !m.Names(pki.WithoutLongNames(required)) {
		return requestCertificate(hosts, request)
	}
	resp, err := request(hosts)
	if errors.Is(err, atoll.ErrInvalid) {
		err = fmt.Errorf("controllers of release 0.4.0 or older sign no name of over 64 characters; upgrade them: %w", err)
	}
	return resp, err
}
