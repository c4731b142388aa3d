package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// CreateToken returns a join token and its expiry. A lifetime of 0 is an hour.
func (s *Membership) CreateToken(ctx context.Context, ttl time.Duration) (string, time.Time, error) {
	ttl = cmp.Or(ttl, time.Hour)
	if ttl > 24*time.Hour {
		return "", time.Time{}, fmt.Errorf("token lifetime %s: want at most 24h: %w", ttl, atoll.ErrInvalid)
	}
	tok, rec, err := pki.NewToken(s.home.Identity.Member().CAHash(), []string{"controller", "node", "gateway"}, ttl, s.cfg.now())
	if err != nil {
		return "", time.Time{}, err
	}
	if err := s.cat.AddToken(ctx, rec); err != nil {
		return "", time.Time{}, err
	}
	s.note(ctx, catalog.Event{Kind: "security", Text: "join token created", Object: rec.ID})
	return tok.Text(), rec.Expires, nil
}

// Join implements ClusterService. Any controller can admit a server; others pass the
// call on to one.
func (s *Membership) Join(ctx context.Context, r *atollv1.JoinRequest) (*atollv1.JoinResponse, error) {
	ca := s.home.Authority()
	if ca == nil {
		return viaController(ctx, s, r, func(c *api.Client) Method[atollv1.JoinRequest, atollv1.JoinResponse] { return c.Cluster.Join })
	}
	resp, err := s.admit(ctx, ca, r)
	if errors.Is(err, atoll.ErrDenied) {
		s.note(ctx, catalog.Event{Kind: "security", Level: "warn", Class: catalog.RefusalEvents, Text: "server not admitted: " + err.Error()})
	}
	return resp, err
}

func (s *Membership) admit(ctx context.Context, ca *pki.CA, r *atollv1.JoinRequest) (*atollv1.JoinResponse, error) {
	tok, err := pki.ParseToken(r.Token)
	if err != nil {
		return nil, err
	}
	// If the joiner's deadline interrupted this, nobody would know whether to return the token.
	rec, err := s.cat.UseToken(context.WithoutCancel(ctx), tok, s.cfg.now())
	if err != nil {
		return nil, err
	}
	resp, err := s.admitted(ctx, ca, r, rec.Roles)
	if err == nil {
		now := s.cfg.now()
		_, err = s.cat.NoteCertificate(ctx, catalog.Certificate{Server: resp.MemberId, Host: r.Name, Issued: now, Expires: now.Add(pki.MemberLife)})
	}
	if err != nil {
		// The token has admitted no server, so it is made valid again.
		back := context.WithoutCancel(ctx) // Each call has a deadline of its own.
		if resp.GetInitialCluster() != "" {
			err = errors.Join(err, s.etcdAccess.removeMember(back, strings.TrimPrefix(r.PeerUrl, "https://")))
		}
		return nil, errors.Join(err, s.cat.AddToken(back, rec))
	}
	s.note(ctx, catalog.Event{Kind: "security", Text: "server admitted as " + strings.Join(r.Roles, ", "), Object: resp.MemberId, Actor: "join token " + tok.ID})
	s.log.Info("server admitted", "member", resp.MemberId, "roles", r.Roles)
	return resp, nil
}

func (s *Membership) admitted(ctx context.Context, ca *pki.CA, r *atollv1.JoinRequest, may []string) (*atollv1.JoinResponse, error) {
	for _, role := range r.Roles {
		if !slices.Contains(may, role) {
			return nil, fmt.Errorf("the token does not allow the role %q: %w", role, atoll.ErrDenied)
		}
	}
	id := newMemberID()
	cert, err := ca.IssueRequest(r.Csr, pki.Grant{Member: id, Roles: r.Roles, Hosts: append(r.Hosts, "localhost")}, s.cfg.now())
	if err != nil {
		return nil, err
	}
	resp := &atollv1.JoinResponse{Certificate: cert, Ca: s.home.trusted(ca), ClusterId: s.cluster.ID.String(), MemberId: id}
	for _, p := range s.cat.State().Processes {
		if slices.Contains(p.Roles, ControllerRole) && p.Wire != "" {
			resp.Members = append(resp.Members, p.Wire)
		}
	}
	if r.PeerUrl == "" {
		return resp, nil
	}
	etcd := s.etcdAccess.member()
	if etcd == nil {
		return nil, fmt.Errorf("the catalog is an external etcd; join without the controller role, or name the same etcd: %w", atoll.ErrUnsupported)
	}
	if err := s.removeFormerController(ctx, etcd, strings.TrimPrefix(r.PeerUrl, "https://")); err != nil {
		return nil, err
	}
	members, err := etcd.Members(ctx)
	if err != nil {
		return nil, err
	}
	if len(members) >= maxControllers {
		return resp, nil // The server joins without the controller role.
	}
	initial, err := addController(ctx, etcd, id, strings.TrimPrefix(r.PeerUrl, "https://"))
	if err != nil {
		return nil, explainRefusal(s.cat.State(), members, err)
	}
	resp.InitialCluster = formatInitial(initial)
	resp.CaKey, err = ca.KeyPEM()
	return resp, err
}

// explainRefusal replaces etcd's refusal of a new member by its cause: a controller that is down, or a blocked peer port.
func explainRefusal(st *catalog.State, members []kv.Member, err error) error {
	if !errors.Is(err, atoll.ErrUnavailable) && !errors.Is(err, atoll.ErrTimeout) {
		return err
	}
	running := map[string]bool{}
	for _, p := range st.Processes {
		running[p.Member] = true
	}
	for _, m := range members {
		if !m.Learner && !running[m.Name] {
			name := st.ServerName(m.Name)
			return api.WithHint(fmt.Errorf("no controller can join while controller %s is down: %w", name, atoll.ErrUnavailable),
				fmt.Sprintf(`start it; if it is lost: "atoll controller remove %s"`, name))
		}
	}
	for _, process := range st.Processes {
		for _, p := range process.Problems {
			if p.Code == problemPortBlocked || p.Code == ProblemCutOff {
				return api.WithHint(fmt.Errorf("no controller can join while %s: %w", p.Text, atoll.ErrUnavailable), p.Fix)
			}
		}
	}
	return err
}

// memberAdder is the part of an etcd server that addController uses.
type memberAdder interface {
	AddMember(ctx context.Context, name, peerAddr string) (map[string]string, error)
}

// addController lets an etcd member join. Only one at a time may be catching up,
// so others wait.
func addController(ctx context.Context, etcd memberAdder, id, peer string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	for {
		initial, err := etcd.AddMember(ctx, id, peer)
		if err == nil {
			return initial, nil
		}
		if errors.Is(err, atoll.ErrExist) || retry.Sleep(ctx, 500*time.Millisecond) != nil {
			return nil, err
		}
	}
}
