package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// renewLook is how often a server looks at its certificate, which is renewed when a
// third of its life is left: months before it ends.
const renewLook = time.Hour

// KeepIdentity renews this server's certificate while it runs, and does its part when the
// cluster's authority is replaced. Connections that are open go on; new ones, also those
// of the embedded etcd, which reads the same files, show the new certificate.
func (s *Membership) KeepIdentity(ctx context.Context) {
	every := s.opts.RenewEvery
	if every == 0 {
		every = renewLook
	}
	t := time.NewTimer(0)
	defer t.Stop()
	var noted, tried *pki.Member
	heeded, told := int64(-1), int64(-1) // revisions of the authorities
	said := ""
	generation := s.cat.State().Generation
	for {
		changed, a := s.cat.Changed(), s.cat.State().Authorities
		if now := s.cat.State().Generation; now != generation { // The restored record may have a token that was replaced.
			generation, noted, heeded = now, nil, -1
		}
		if a.Rev == heeded {
			select {
			case <-ctx.Done():
				return
			case <-changed:
				if tried == s.home.Identity.Member() || !s.renewsItself() {
					continue
				}
				tried = s.home.Identity.Member()
			case <-t.C:
			}
		}
		t.Reset(every)
		soon := func(what string, err error) {
			if ctx.Err() == nil {
				s.log.Warn(what+"; retrying", "ends", s.home.Identity.Member().Expires(), "err", err)
				t.Reset(min(every, time.Minute))
			}
		}
		if m := s.home.Identity.Member(); m.Due(s.cfg.now()) || !m.Names(append(s.cfg.requiredNames(), s.cfg.wildcards()...)) {
			if err := s.renewCertificate(ctx, m); err != nil {
				soon("certificate not renewed", err)
			}
		}
		err := s.heedAuthorities(ctx, &a)
		if err != nil {
			if said != err.Error() {
				soon("new CA not installed", err)
				said = err.Error()
			}
			t.Reset(time.Second) // others wait for it
		} else {
			said = ""
		}
		if m := s.home.Identity.Member(); err == nil && (m != noted || a.Rev != told) {
			if err := s.noteCertificate(ctx, m, a.Next.Hash); err == nil {
				noted, told = m, a.Rev
			} else {
				soon("certificate not recorded in the catalog", err)
			}
		}
		heeded = a.Rev
	}
}

// renewCertificate gets another certificate for the key in use: from the authority
// if it is here, else from a controller.
func (s *Membership) renewCertificate(ctx context.Context, m *pki.Member) error {
	ctx, cancel := context.WithTimeout(ctx, 2*atoll.RequestTimeout)
	defer cancel()
	req, err := m.Request()
	if err != nil {
		return err
	}
	by := cmp.Or(s.cat.State().Authorities.Signing.Hash, m.CAHash())
	hosts := append(s.cfg.names(), s.cfg.wildcards()...)
	var cert, from []byte
	if ca := s.home.Authority(); ca != nil {
		from = ca.CertPEM()
		cert, err = ca.IssueRequest(req.PEM(), pki.Grant{Member: m.ID(), Roles: m.Roles(), Hosts: hosts, From: s.validFrom()}, s.home.Identity.Now())
	} else {
		var r *atollv1.RenewCertificateResponse
		r, err = viaController(ctx, s, &atollv1.RenewCertificateRequest{Csr: req.PEM(), Hosts: hosts},
			func(c *api.Client) Method[atollv1.RenewCertificateRequest, atollv1.RenewCertificateResponse] {
				return c.Members.RenewCertificate
			})
		cert, from = r.GetCertificate(), r.GetCa()
	}
	if err != nil {
		return err
	}
	fresh, err := req.Accept(cert, from, by)
	if err == nil {
		fresh, err = fresh.Trusting(m.CAPEM())
	}
	if err != nil {
		return err
	}
	if err := fresh.Save(s.home.Path(KeysDir)); err != nil {
		return err
	}
	if err := s.home.Identity.Replace(fresh); err != nil {
		return err
	}
	s.log.Info("certificate renewed", "ends", fresh.Expires())
	return nil
}

// RenewCertificate implements MemberService. The new certificate says what the one
// says that the caller shows, whatever it asks for.
func (s *Membership) RenewCertificate(ctx context.Context, r *atollv1.RenewCertificateRequest) (*atollv1.RenewCertificateResponse, error) {
	if err := membersOnly(ctx); err != nil {
		return nil, err
	}
	ca, who := s.home.Authority(), api.CallerOf(ctx)
	if ca == nil {
		return nil, fmt.Errorf("this server does not hold the CA's key: %w", atoll.ErrUnsupported)
	}
	now := s.home.Identity.Now()
	_, err := s.cat.NoteCertificate(ctx, catalog.Certificate{Server: who.Member, Issued: now, Expires: now.Add(pki.MemberLife)})
	var cert []byte
	if err == nil {
		cert, err = ca.IssueRequest(r.Csr, pki.Grant{Member: who.Member, Roles: who.Roles, Hosts: r.Hosts, From: s.validFrom()}, now)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("renew certificate of member %s", who.Member), err)
	}
	s.note(ctx, catalog.Event{Kind: "security", Text: "certificate renewed", Object: who.Member})
	return &atollv1.RenewCertificateResponse{Certificate: cert, Ca: ca.CertPEM()}, nil
}
