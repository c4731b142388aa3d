package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A new authority takes the place of the old one without a break, since each step waits
// until every server has done the one before (catalog.Authorities.Step):
//
//  1. A controller makes it; the others get its key. Every server takes certificates of
//     both, and shows one of the old.
//  2. The new one issues; every server gets a certificate of it. Both are taken.
//  3. The old one is forgotten.

const (
	nextDir   = "ca-next"   // the authority that is to take over
	formerDir = "ca-former" // on its way out
)

// StepAuthorities begins the next step when all servers are ready for it. The elected
// controller does so.
func (s *Membership) StepAuthorities(ctx context.Context) error {
	st := s.cat.State()
	next, _ := st.Authorities.Step(st, s.cfg.now())
	if next == st.Authorities {
		return nil
	}
	if err := s.cat.SetAuthorities(ctx, next); err != nil {
		return err
	}
	text := "CA rotation: the new CA now issues certificates"
	if next.Former.Hash == "" {
		text = "CA rotation complete; the old CA is no longer trusted"
	}
	s.log.Info(text, "authority", next.Signing.Hash)
	s.note(ctx, catalog.Event{Kind: "security", Text: text, Object: short(next.Signing.Hash)})
	return nil
}

// short is how an authority is called.
func short(hash string) string { return "authority/" + hash[:min(len(hash), 12)] }

// heedAuthorities does this server's part of the present step.
func (s *Membership) heedAuthorities(ctx context.Context, a *catalog.Authorities) error {
	if a.Signing.Hash == "" {
		return nil
	}
	if err := s.trust(a); err != nil {
		return err
	}
	if s.Controls() {
		if err := s.keepAuthorities(ctx, a); err != nil {
			return err
		}
	}
	if err := s.restartEtcd(ctx); err != nil {
		return fmt.Errorf("update the CAs that etcd trusts: %w", err)
	}
	if m := s.home.Identity.Member(); m.CAHash() != a.Signing.Hash {
		if err := s.renewCertificate(ctx, m); err != nil {
			return err
		}
		if err := s.home.changedAuthority(m.CAHash(), a.Signing.Hash); err != nil {
			return err
		}
	}
	if a.Leaked && len(a.All()) == 1 {
		s.home.Identity.Forsake()
		return s.opts.Rekey(ctx)
	}
	return nil
}

// trust takes certificates of these authorities and of no others.
func (s *Membership) trust(a *catalog.Authorities) error {
	var text strings.Builder
	for _, one := range a.All() {
		text.WriteString(one.Cert)
	}
	m := s.home.Identity.Member()
	fresh, err := m.Trusting([]byte(text.String()))
	if err != nil || string(fresh.CAPEM()) == string(m.CAPEM()) {
		return err
	}
	if err := fresh.Save(s.home.Path(KeysDir)); err != nil {
		return err
	}
	return s.home.Identity.Replace(fresh)
}

// keepAuthorities has a controller keep the keys of the authority that issues and of the
// next one. What it lacks another controller gives it.
func (s *Membership) keepAuthorities(ctx context.Context, a *catalog.Authorities) error {
	h := s.home
	if ca := h.Authority(); ca == nil || ca.Hash() != a.Signing.Hash {
		next, err := s.authorityKey(ctx, a.Signing.Hash)
		if err == nil {
			err = h.installAuthority(next)
		}
		if err != nil {
			return err
		}
	}
	if a.Next.Hash == "" {
		return nil
	}
	next, err := s.authorityKey(ctx, a.Next.Hash)
	if err != nil {
		return err
	}
	return h.saveNext(next)
}

// authorityKey returns the next authority if it has this hash, or asks the other
// controllers for it.
func (s *Membership) authorityKey(ctx context.Context, hash string) (*pki.CA, error) {
	if next := s.home.Next.Load(); next != nil && next.Hash() == hash {
		return next, nil
	}
	err := fmt.Errorf("no running controller has it: %w", atoll.ErrUnavailable)
	for _, p := range s.cat.State().Processes {
		if !slices.Contains(p.Roles, ControllerRole) || p.API == "" || p.ID == s.session().ID() {
			continue
		}
		c, cerr := s.peerClients.Client(p.API)
		if cerr != nil {
			return nil, cerr
		}
		r, aerr := c.Members.ShareAuthority(api.Forwarding(ctx), &atollv1.ShareAuthorityRequest{Hash: hash})
		if aerr != nil {
			err = aerr
			continue
		}
		ca, perr := pki.ParseCA(r.Ca, r.CaKey)
		if perr == nil && ca.Hash() == hash {
			return ca, nil
		}
		err = errors.Join(fmt.Errorf("server %s returned a different one: %w", p.Host, atoll.ErrIdentity), perr)
	}
	return nil, fmt.Errorf("get the key of %s: %w", short(hash), err)
}

// trusted returns the certificate of an authority and behind it those of all that this
// server trusts.
func (h *Home) trusted(ca *pki.CA) []byte {
	return append(ca.CertPEM(), bytes.ReplaceAll(h.Identity.Member().Trusted(), ca.CertPEM(), nil)...)
}

// issuer returns the authority for certificates of users: they are to outlive the
// present one. It is nil if this server keeps none.
func (h *Home) issuer() *pki.CA {
	if next := h.Next.Load(); next != nil {
		return next
	}
	return h.Authority()
}

// saveNext keeps the authority that is to take over.
func (h *Home) saveNext(ca *pki.CA) error {
	if next := h.Next.Load(); next != nil && next.Hash() == ca.Hash() {
		return nil
	}
	if err := os.RemoveAll(h.Path(nextDir)); err != nil {
		return err
	}
	if err := ca.Save(h.Path(nextDir)); err != nil {
		return err
	}
	h.Next.Store(ca)
	return nil
}

// installAuthority has an authority issue from now on, and forgets the one before.
func (h *Home) installAuthority(ca *pki.CA) error {
	if err := errors.Join(h.saveNext(ca), os.RemoveAll(h.Path(formerDir))); err != nil {
		return err
	}
	if err := os.Rename(h.Path(caDir), h.Path(formerDir)); err != nil && !os.IsNotExist(err) {
		return err
	}
	if err := os.Rename(h.Path(nextDir), h.Path(caDir)); err != nil {
		return err
	}
	h.ca.Store(ca)
	h.Next.Store(nil)
	return os.RemoveAll(h.Path(formerDir))
}

// loadAuthorities reads those that the directory keeps. An installation that was cut
// short is finished; a next one that was not written whole is asked for again.
func (h *Home) loadAuthorities() error {
	if _, err := os.Stat(h.Path(caDir)); os.IsNotExist(err) {
		if err := os.Rename(h.Path(nextDir), h.Path(caDir)); os.IsNotExist(err) {
			return nil // it is no controller
		} else if err != nil {
			return err
		}
	}
	ca, err := pki.LoadCA(h.Path(caDir))
	if err != nil {
		return err
	}
	h.ca.Store(ca)
	if next, err := pki.LoadCA(h.Path(nextDir)); err == nil {
		h.Next.Store(next)
	}
	return os.RemoveAll(h.Path(formerDir))
}

// changedAuthority notes that the server's certificate is of another authority: join
// tokens of the one before are of this cluster, too, and the credential names the one by
// which clients know the server.
func (h *Home) changedAuthority(former, now string) error {
	err := h.change(func(r *Record) {
		if !slices.Contains(r.Former, former) {
			r.Former = append(r.Former, former)
		}
	})
	if err != nil {
		return err
	}
	text, err := os.ReadFile(h.Path(CredentialFile))
	if err != nil {
		return err
	}
	secret := text[strings.LastIndexByte(string(text), ':')+1:]
	return host.WriteFile(h.Path(CredentialFile), append([]byte("atoll1:"+now+":"), secret...))
}

// ReplaceAuthority implements MemberService.
func (s *Membership) ReplaceAuthority(ctx context.Context, r *atollv1.ReplaceAuthorityRequest) (*atollv1.ListCertificatesResponse, error) {
	if s.opts.Demo {
		return nil, fmt.Errorf("rotate the CA of a demo: %w", atoll.ErrUnsupported)
	}
	ca := s.home.Authority()
	if ca == nil {
		return viaController(ctx, s, r, func(c *api.Client) Method[atollv1.ReplaceAuthorityRequest, atollv1.ListCertificatesResponse] {
			return c.Members.ReplaceAuthority
		})
	}
	after := r.After.AsDuration()
	if after < 0 || after > pki.MemberLife {
		return nil, fmt.Errorf("rotate the CA after %v: want at most %v: %w", after, pki.MemberLife, atoll.ErrInvalid)
	}
	a := s.cat.State().Authorities
	if a.Former.Hash != "" {
		return nil, api.WithHint(fmt.Errorf("the previous CA rotation is still in progress: %w", atoll.ErrBusy), `"atoll certificate ls" shows what it is waiting for`)
	}
	if a.Signing.Hash == "" {
		a.Signing = catalog.Authority{Hash: ca.Hash(), Cert: string(ca.CertPEM())}
	}
	// One that is on its way is kept, unless its key was lost.
	next := s.home.Next.Load()
	if next == nil || next.Hash() != a.Next.Hash {
		var err error
		if next, err = pki.NewCA(ca.Cluster(), s.cfg.now()); err == nil {
			err = s.home.saveNext(next)
		}
		if err != nil {
			return nil, err
		}
	}
	a.Next = catalog.Authority{Hash: next.Hash(), Cert: string(next.CertPEM())}
	a.From, a.Leaked = s.cfg.now().Add(after).UTC(), r.Leaked
	if err := s.cat.SetAuthorities(ctx, a); err != nil {
		return nil, err
	}
	s.note(ctx, catalog.Event{Kind: "security", Level: "warn", Text: "CA rotation scheduled for " + a.From.Format(time.DateTime) + " UTC", Object: short(next.Hash())})
	return s.ListCertificates(ctx, nil)
}

// ShareAuthority implements MemberService.
func (s *Membership) ShareAuthority(ctx context.Context, r *atollv1.ShareAuthorityRequest) (*atollv1.ShareAuthorityResponse, error) {
	if err := membersOnly(ctx); err != nil {
		return nil, err
	}
	who := api.CallerOf(ctx)
	is := slices.Contains(who.Roles, ControllerRole)
	if len(s.cfg.Etcd) == 0 {
		members, err := s.etcdAccess.listMembers(ctx)
		if err != nil {
			return nil, err
		}
		is = slices.ContainsFunc(members, func(m kv.Member) bool { return m.Name == who.Member })
	}
	if !is {
		return nil, fmt.Errorf("only controllers hold the CA's key: %w", atoll.ErrDenied)
	}
	for _, ca := range []*pki.CA{s.home.Authority(), s.home.Next.Load()} {
		if ca != nil && ca.Hash() == r.Hash {
			key, err := ca.KeyPEM()
			return &atollv1.ShareAuthorityResponse{Ca: ca.CertPEM(), CaKey: key}, err
		}
	}
	return nil, fmt.Errorf("%s: %w", short(r.Hash), atoll.ErrNotExist)
}

// Authorities lists whose certificates are taken, and what a change waits for.
func (s *Membership) Authorities() (out []*atollv1.Authority, err error) {
	st := s.cat.State()
	a := st.Authorities
	if a.Signing.Hash == "" {
		m := s.home.Identity.Member()
		a.Signing = catalog.Authority{Hash: m.CAHash(), Cert: string(m.CAPEM())}
	}
	_, waits := a.Step(st, s.cfg.now())
	for i, id := range waits {
		if c := st.Certificates["server/"+id]; c.Host != "" {
			waits[i] = c.Host
		}
	}
	for _, one := range a.All() {
		_, end, err := pki.DescribeCA([]byte(one.Cert))
		if err != nil {
			return nil, err
		}
		m := &atollv1.Authority{Hash: one.Hash, Certificate: one.Cert, Expires: timestamppb.New(end), State: "issues"}
		switch one.Hash {
		case a.Next.Hash:
			m.State, m.From, m.Waits = "next", timestamppb.New(a.From), waits
		case a.Former.Hash:
			m.State, m.Waits = "former", waits
		}
		out = append(out, m)
	}
	return out, nil
}
