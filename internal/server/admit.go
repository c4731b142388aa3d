package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/pki"
)

// CreateToken implements api.Backend.
func (b *backend) CreateToken(ctx context.Context, ttl time.Duration) (string, time.Time, error) {
	if ttl == 0 {
		ttl = time.Hour
	}
	if ttl > 24*time.Hour {
		return "", time.Time{}, fmt.Errorf("a token for %s: want at most 24h: %w", ttl, atoll.ErrInvalid)
	}
	tok, rec, err := pki.NewToken(b.s.home.identity.Member().CAHash(), []string{"controller", "node", "gateway"}, ttl, time.Now())
	if err != nil {
		return "", time.Time{}, err
	}
	if err := b.s.cat.AddToken(ctx, rec); err != nil {
		return "", time.Time{}, err
	}
	b.s.note(ctx, catalog.Event{Kind: "security", Text: "join token made", Object: rec.ID})
	return tok.Text(), rec.Expires, nil
}

// Join implements api.Backend. Any controller can admit a server; others pass the
// call on to one.
func (b *backend) Join(ctx context.Context, r *atollv1.JoinRequest) (*atollv1.JoinResponse, error) {
	ca := b.s.home.authority()
	if ca == nil {
		return viaController(ctx, b, r, func(c *api.Client) method[atollv1.JoinRequest, atollv1.JoinResponse] { return c.Cluster.Join })
	}
	resp, err := b.admit(ctx, ca, r)
	if errors.Is(err, atoll.ErrDenied) {
		b.s.note(ctx, catalog.Event{Kind: "security", Level: "warn", Text: "server not admitted: " + err.Error()})
	}
	return resp, err
}

func (b *backend) admit(ctx context.Context, ca *pki.CA, r *atollv1.JoinRequest) (*atollv1.JoinResponse, error) {
	tok, err := pki.ParseToken(r.Token)
	if err != nil {
		return nil, err
	}
	rec, err := b.s.cat.UseToken(ctx, tok, time.Now())
	if err != nil {
		return nil, err
	}
	resp, err := b.admitted(ctx, ca, r, rec.Roles)
	if err == nil {
		now := time.Now()
		_, err = b.s.cat.NoteCertificate(ctx, catalog.Certificate{Server: resp.MemberId, Host: r.Name, Issued: now, Expires: now.Add(pki.MemberLife)})
	}
	if err != nil {
		// One token admits one server, and it admitted none.
		back, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
		defer cancel()
		return nil, errors.Join(err, b.s.cat.AddToken(back, rec))
	}
	b.s.note(ctx, catalog.Event{Kind: "security", Text: "server admitted as " + strings.Join(r.Roles, ", "), Object: resp.MemberId, Actor: "join token " + tok.ID})
	b.s.log.Info("server admitted", "member", resp.MemberId, "roles", r.Roles)
	return resp, nil
}

func (b *backend) admitted(ctx context.Context, ca *pki.CA, r *atollv1.JoinRequest, may []string) (*atollv1.JoinResponse, error) {
	for _, role := range r.Roles {
		if !slices.Contains(may, role) {
			return nil, fmt.Errorf("the token does not allow the role %q: %w", role, atoll.ErrDenied)
		}
	}
	id := newMemberID()
	cert, err := ca.IssueRequest(r.Csr, pki.Grant{Member: id, Roles: r.Roles, Hosts: append(r.Hosts, "localhost")}, time.Now())
	if err != nil {
		return nil, err
	}
	resp := &atollv1.JoinResponse{Certificate: cert, Ca: b.s.home.trusted(ca), ClusterId: b.s.cluster.ID.String(), MemberId: id}
	for _, p := range b.s.cat.State().Processes {
		if slices.Contains(p.Roles, controllerRole) && p.Wire != "" {
			resp.Members = append(resp.Members, p.Wire)
		}
	}
	if r.PeerUrl == "" {
		return resp, nil
	}
	etcd := b.s.office.member()
	if etcd == nil {
		return nil, fmt.Errorf("the catalog is an external etcd; join without the controller role, or name the same etcd: %w", atoll.ErrUnsupported)
	}
	members, err := etcd.Members(ctx)
	if err != nil {
		return nil, err
	}
	if len(members) >= maxControllers {
		return resp, nil // it joins as none
	}
	initial, err := b.addController(ctx, etcd, id, strings.TrimPrefix(r.PeerUrl, "https://"))
	if err != nil {
		return nil, err
	}
	resp.InitialCluster = formatInitial(initial)
	resp.CaKey, err = ca.KeyPEM()
	return resp, err
}

// addController lets an etcd member join. Only one at a time may be catching up,
// so others wait.
func (b *backend) addController(ctx context.Context, etcd *catalog.EtcdServer, id, peer string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	for {
		initial, err := etcd.AddMember(ctx, id, peer)
		if err == nil {
			return initial, nil
		}
		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
			return nil, err
		}
	}
}
