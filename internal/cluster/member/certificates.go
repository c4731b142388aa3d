package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// Whose certificates were revoked is in the catalog's state, which every server watches.
// It refuses them when somebody connects, and ends the connections that came in with
// them. It keeps the list for its next start, when controllers greet each other before
// any of them can read the catalog.

const revokedFile = "revoked.json"

// revokedIn returns what the state says of revoked certificates.
func revokedIn(st *catalog.State) pki.Revoked {
	r := pki.Revoked{Members: map[string]bool{}, Users: map[string]time.Time{}}
	for _, c := range st.Certificates {
		switch {
		case c.Revoked.IsZero():
		case c.Server != "":
			r.Members[c.Server] = true
		default:
			r.Users[c.User] = c.Revoked
		}
	}
	return r
}

// readRevoked returns what was refused before.
func (h *Home) readRevoked() (r pki.Revoked, err error) {
	text, err := os.ReadFile(h.Path(revokedFile))
	if os.IsNotExist(err) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return r, fmt.Errorf("read %s: %v: %w", revokedFile, err, atoll.ErrCorrupt)
	}
	return r, nil
}

// loadRevoked refuses what was refused before.
func (h *Home) loadRevoked() error {
	r, err := h.readRevoked()
	if err == nil {
		h.Identity.Revoke(r)
	}
	return err
}

// HeedRevoked follows the list until ctx ends. A server's revocation is final, so one that a restored catalog lacks is
// recorded again.
func (s *Membership) HeedRevoked(ctx context.Context) {
	var known pki.Revoked
	before, _ := s.home.readRevoked()               // The start has failed if it cannot be read.
	servers, generation := before.Members, int64(0) // A new generation has new shared secrets.
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		changed := s.cat.Changed()
		s.RootTokens.review()
		st := s.cat.State()
		now := revokedIn(st)
		forgotten := slices.DeleteFunc(slices.Sorted(maps.Keys(servers)), func(id string) bool { return now.Members[id] })
		maps.Copy(now.Members, servers)
		servers = now.Members
		if len(forgotten) > 0 || st.Generation != generation || !maps.Equal(now.Members, known.Members) || !maps.Equal(now.Users, known.Users) {
			s.home.Identity.Revoke(now)
			var err error
			for _, id := range forgotten {
				err = errors.Join(err, s.revokeServer(ctx, id))
			}
			if err = errors.Join(err, s.revokedChanged(ctx, now)); err == nil {
				known, generation = now, st.Generation
			} else if ctx.Err() == nil {
				s.log.Warn("revoked certificates are refused, but the cleanup after revocation failed; retrying", "err", err)
				again.Reset(time.Second)
			}
		}
		select {
		case <-changed:
		case <-again.C:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Membership) revokeServer(ctx context.Context, id string) error {
	_, err := s.cat.RevokeCertificate(ctx, catalog.Certificate{Server: id}, time.Now().Add(pki.MemberLife))
	return err
}

// revokedChanged notes the list for the next start, and takes the new secret when the
// old one was known to a server that is out.
func (s *Membership) revokedChanged(ctx context.Context, r pki.Revoked) error {
	if id := s.home.rec.Member; r.Members[id] {
		s.log.Error("this server's certificates were revoked; to rejoin, start it with a new data directory and --join", "member", id)
		return nil
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	err = host.WriteFile(s.home.Path(revokedFile), append(text, '\n'))
	return errors.Join(err, s.opts.Rekey(ctx))
}

// noteCertificate has this server's certificate listed, and that the server is ready for
// the next authority.
func (s *Membership) noteCertificate(ctx context.Context, m *pki.Member, next string) error {
	_, err := s.cat.NoteCertificate(ctx, catalog.Certificate{
		Server: m.ID(), Host: s.session().Process().Host, Issued: time.Now(), Expires: m.Expires(), By: m.CAHash(), Knows: next,
		TokenHash: tokenHash(s.home.Token), BindsTokens: true, Release: s.session().Process().Version, Level: s.opts.Level,
		OnlyController: slices.Equal(s.cfg.Roles, []string{ControllerRole}),
	})
	return err
}

// ListCertificates implements MemberService.
func (s *Membership) ListCertificates(context.Context, *atollv1.ListCertificatesRequest) (*atollv1.ListCertificatesResponse, error) {
	all, err := s.Authorities()
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListCertificatesResponse{Authorities: all}
	certs := s.cat.State().Certificates
	for _, subject := range slices.Sorted(maps.Keys(certs)) {
		if c := certs[subject]; c.Expires.After(time.Now()) {
			out.Certificates = append(out.Certificates, certificateMessage(c))
		}
	}
	return out, nil
}

func certificateMessage(c catalog.Certificate) *atollv1.Certificate {
	m := &atollv1.Certificate{Server: c.Server, User: c.User, Host: c.Host, Expires: timestamppb.New(c.Expires), Valid: c.Valid()}
	if !c.Revoked.IsZero() {
		m.Revoked = timestamppb.New(c.Revoked)
	}
	return m
}

// RevokeCertificate implements MemberService.
func (s *Membership) RevokeCertificate(ctx context.Context, r *atollv1.RevokeCertificateRequest) (*atollv1.Certificate, error) {
	if (r.Server == "") == (r.Name == "") {
		return nil, fmt.Errorf("revoke certificates: want a server or a user: %w", atoll.ErrInvalid)
	}
	c, until := catalog.Certificate{User: r.Name}, time.Now().Add(pki.MaxUserLife)
	if r.Server != "" {
		id, err := s.formerServer(r.Server)
		if err != nil {
			return nil, err
		}
		c, until = catalog.Certificate{Server: id}, time.Now().Add(pki.MemberLife)
	} else if _, is := s.cat.State().Certificates[c.Subject()]; !is {
		if _, err := s.cat.User(ctx, r.Name); err != nil {
			return nil, err
		}
	}
	c, err := s.cat.RevokeCertificate(ctx, c, until)
	if err != nil {
		return nil, err
	}
	s.note(ctx, catalog.Event{Kind: "security", Level: "warn", Text: "certificates revoked", Object: cmp.Or(c.Server, c.User)})
	s.log.Info("certificates revoked", "of", c.Subject())
	return certificateMessage(c), nil
}

// formerServer finds the id of a server that the cluster can do without: no controller,
// and without nodes.
func (s *Membership) formerServer(name string) (string, error) {
	st := s.cat.State()
	var ids, retired []string
	for _, c := range st.Certificates {
		if c.Server == name || c.Server != "" && c.Host == name && c.Revoked.IsZero() {
			ids = append(ids, c.Server)
		} else if c.Retiring && c.Host == name {
			retired = append(retired, c.Server)
		}
	}
	if len(ids) == 0 && len(retired) > 0 { // The leader has come first.
		return slices.Min(retired), nil
	}
	if len(ids) != 1 {
		err := fmt.Errorf("%d servers are named %q: %w", len(ids), name, atoll.ErrNotExist)
		return "", api.WithHint(err, `"atoll certificate ls" lists their ids`)
	}
	for _, p := range st.Processes {
		if p.Member == ids[0] && slices.Contains(p.Roles, ControllerRole) {
			return "", api.WithHint(fmt.Errorf("server %s is a controller: %w", name, atoll.ErrBusy), fmt.Sprintf("%q first", "atoll controller remove "+name))
		}
	}
	for _, n := range st.Nodes {
		if n.Member == ids[0] && n.State != catalog.NodeRemoved {
			return "", api.WithHint(fmt.Errorf("server %s has node %v: %w", name, n.ID, atoll.ErrBusy),
				fmt.Sprintf("\"atoll node drain %d --wait\" and \"atoll node remove %d\" first", n.ID, n.ID))
		}
	}
	return ids[0], nil
}

// ListTokens implements MemberService.
func (s *Membership) ListTokens(ctx context.Context, _ *atollv1.ListTokensRequest) (*atollv1.ListTokensResponse, error) {
	all, err := s.cat.Tokens(ctx)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListTokensResponse{}
	for _, t := range all {
		if t.Expires.After(time.Now()) {
			out.Tokens = append(out.Tokens, &atollv1.Token{Id: t.ID, Created: timestamppb.New(t.Created), Expires: timestamppb.New(t.Expires)})
		}
	}
	return out, nil
}

// RevokeToken implements MemberService.
func (s *Membership) RevokeToken(ctx context.Context, r *atollv1.RevokeTokenRequest) (*atollv1.RevokeTokenResponse, error) {
	id := r.Id
	if t, err := pki.ParseToken(id); err == nil {
		id = t.ID
	}
	all, err := s.cat.Tokens(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(all, func(t pki.TokenRecord) bool { return t.ID == id }) {
		return nil, fmt.Errorf("join token %s is unknown or already used: %w", id, atoll.ErrNotExist)
	}
	if err := s.cat.DropToken(ctx, id); err != nil {
		return nil, err
	}
	s.note(ctx, catalog.Event{Kind: "security", Text: "join token revoked", Object: id})
	return &atollv1.RevokeTokenResponse{}, nil
}

// CertifyUser implements UserService.
func (s *Membership) CertifyUser(ctx context.Context, r *atollv1.CertifyUserRequest) (*atollv1.CertifyUserResponse, error) {
	ca := s.home.issuer()
	if ca == nil {
		return viaController(ctx, s, r, func(c *api.Client) Method[atollv1.CertifyUserRequest, atollv1.CertifyUserResponse] {
			return c.Users.CertifyUser
		})
	}
	u, err := s.cat.User(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	life := pki.MemberLife
	if r.Life != nil {
		life = r.Life.AsDuration()
	}
	if life <= 0 || life > pki.MaxUserLife {
		return nil, fmt.Errorf("certificate for %v: want at most %v: %w", life, pki.MaxUserLife, atoll.ErrInvalid)
	}
	now := time.Now()
	at, err := s.cat.NoteCertificate(ctx, catalog.Certificate{User: u.Name, Issued: now, Expires: now.Add(life)})
	if err != nil {
		return nil, err
	}
	c, err := ca.IssueUser(u.Name, life, at)
	if err != nil {
		return nil, err
	}
	s.log.Info("user certificate issued", "user", u.Name, "expires", c.Expires)
	return &atollv1.CertifyUserResponse{Certificate: string(c.Cert), Key: string(c.Key), Ca: string(s.home.trusted(ca)), Expires: timestamppb.New(c.Expires)}, nil
}
