package mirror

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// callLimit bounds a call to one server of the other cluster, which may have to open media for it.
	callLimit = time.Minute
	// maxAddresses is how many servers the address of a remote may name.
	maxAddresses = 16
)

type mirrorClient = atollv1connect.MirrorServiceClient

// dialer connects to other clusters, and keeps what all connections to one of them share.
type dialer struct {
	cat *catalog.Catalog
	mu  struct {
		sync.Mutex
		answered map[string]int       // answered maps a remote to the index of the address that answered last.
		debts    map[string]*rateDebt // debts maps a remote to the account that its transfers share.
	}
}

func newDialer(cat *catalog.Catalog) *dialer {
	d := &dialer{cat: cat}
	d.mu.answered, d.mu.debts = map[string]int{}, map[string]*rateDebt{}
	return d
}

// peer is the other cluster of a mirror. It may be used concurrently.
type peer struct {
	dialer  *dialer
	remote  catalog.Remote
	clients []*api.Client // There is one client for each address.
}

// parseAddresses takes "atoll://HOST:PORT,HOST:PORT" apart.
func parseAddresses(address string) ([]string, error) {
	rest, ok := strings.CutPrefix(address, "atoll://")
	list := strings.Split(strings.TrimSuffix(rest, "/"), ",")
	for _, a := range list {
		host, port, err := net.SplitHostPort(a)
		_, badPort := strconv.ParseUint(port, 10, 16)
		ok = ok && err == nil && badPort == nil && host != "" && !strings.ContainsAny(host, "/@?#% ")
	}
	if !ok || len(list) > maxAddresses { // The error omits the address, which may contain a password.
		return nil, fmt.Errorf("address of a cluster: want atoll://HOST:PORT, with up to %d of HOST:PORT separated by commas: %w", maxAddresses, atoll.ErrInvalid)
	}
	return list, nil
}

// login reads a remote's credential and the CA that its servers must show. No error quotes the credential.
func login(r catalog.Remote, addresses []string) (cred api.Credential, conf *tls.Config, err error) {
	const forms = `want the file "credential" of the other cluster's server, or a line USER:PASSWORD of an administrator there`
	if r.CredentialsFile == "" {
		return cred, nil, fmt.Errorf("no --credentials-file; %s: %w", forms, atoll.ErrInvalid)
	}
	text, err := textfile.Read(r.CredentialsFile)
	if err != nil {
		return cred, nil, fmt.Errorf("read the credential: %v: %w", err, atoll.ErrInvalid)
	}
	line := strings.Trim(text, "\r\n")
	user, password, _ := strings.Cut(line, ":")
	hash, secret, _ := strings.Cut(password, ":")
	switch {
	case user == "" || password == "" || strings.ContainsAny(line, "\r\n"):
		return cred, nil, fmt.Errorf("%s: %s: %w", r.CredentialsFile, forms, atoll.ErrInvalid)
	case user == "atoll1" && secret != "":
		cred.Token, conf = strings.TrimSpace(line), pki.PinnedTLS(hash, nil)
	default:
		cred.User, cred.Password = user, password
	}
	if r.CAFile != "" {
		hosts := make([]string, len(addresses))
		for i, a := range addresses {
			hosts[i], _, _ = net.SplitHostPort(a) // parseAddresses has checked it.
		}
		conf, err = pki.TrustTLS(r.CAFile, hosts...)
	} else if conf == nil {
		err = fmt.Errorf("a user's password needs --remote-ca-file, with the CA certificate of the other cluster: %w", atoll.ErrInvalid)
	}
	return cred, conf, err
}

// connect reads the files of a remote each time, so that they can be replaced. The caller closes the result.
func (d *dialer) connect(r catalog.Remote) (*peer, error) {
	p := &peer{dialer: d, remote: r}
	addresses, err := parseAddresses(r.Address)
	if err != nil {
		return nil, p.named(err)
	}
	cred, conf, err := login(r, addresses)
	if err != nil {
		return nil, p.named(err)
	}
	for _, a := range addresses {
		c, err := api.NewClient("https://"+a, cred, conf)
		if err != nil {
			return nil, p.named(err)
		}
		p.clients = append(p.clients, c)
	}
	return p, nil
}

// peerOf connects to the other cluster of a mirror.
func (d *dialer) peerOf(m catalog.Mirror) (*peer, error) {
	r, ok := remoteOf(d.cat.State(), m)
	if !ok {
		return nil, api.WithHint(fmt.Errorf("the other cluster of mirror %q is not a remote of this one: %w", m.Name, atoll.ErrUnavailable),
			`add it with "atoll remote add NAME atoll://HOST:PORT --credentials-file FILE"`)
	}
	return d.connect(r)
}

func (p *peer) close() {
	for _, c := range p.clients {
		c.Close()
	}
}

// named adds the remote's name to an error. It adds a hint to a network error, or callers would take
// it for the failure of a server of this cluster.
func (p *peer) named(err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("remote %q: %w", p.remote.Name, err)
	switch {
	case api.Hint(err) != "":
	case errors.Is(err, atoll.ErrDenied):
		err = api.WithHint(err, "put the credential of an administrator of that cluster into "+p.remote.CredentialsFile)
	case unanswered(err):
		err = api.WithHint(err, "check that the servers of that cluster run, can be reached from this one, and have the CA that the remote names")
	}
	return err
}

// unanswered reports whether another server of the same cluster might do better.
func unanswered(err error) bool {
	for _, kind := range []error{atoll.ErrUnreachable, atoll.ErrTimeout, atoll.ErrUnavailable, atoll.ErrClosed, atoll.ErrFenced} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// try calls one server after the other until one answers, beginning with the last that did.
func (p *peer) try(ctx context.Context, call func(*api.Client) error) (err error) {
	d := p.dialer
	d.mu.Lock()
	first := d.mu.answered[p.remote.Identity]
	d.mu.Unlock()
	for n := range p.clients {
		i := (first + n) % len(p.clients)
		if err = call(p.clients[i]); !unanswered(err) {
			d.mu.Lock()
			d.mu.answered[p.remote.Identity] = i
			d.mu.Unlock()
			break
		}
		if ctx.Err() != nil {
			break
		}
	}
	return p.named(err)
}

// ask makes a call that may be repeated, such as MirrorServiceClient.ListMirrors.
func ask[Q, R any](ctx context.Context, p *peer, method func(mirrorClient, context.Context, *Q) (*R, error), q *Q) (out *R, err error) {
	err = p.try(ctx, func(c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, callLimit)
		defer cancel()
		out, err = method(c.Mirrors, ctx, q)
		return err
	})
	return out, err
}

// identity returns the ID of the cluster that answers.
func (p *peer) identity(ctx context.Context) (id string, err error) {
	err = p.try(ctx, func(c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, callLimit)
		defer cancel()
		if _, err := c.Mirrors.ListMirrors(ctx, &atollv1.ListMirrorsRequest{}); err != nil { // Only an administrator may call it.
			return err
		}
		r, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		id = r.GetClusterId()
		return err
	})
	return id, err
}

// Identify logs in at a remote that is another cluster, and returns its ID.
func Identify(ctx context.Context, cat *catalog.Catalog, r catalog.Remote) (string, error) {
	p, err := newDialer(cat).connect(r)
	if err != nil {
		return "", err
	}
	defer p.close()
	id, err := p.identity(ctx)
	if err == nil && id == cat.State().Cluster.ID.String() {
		err = p.named(fmt.Errorf("that is this cluster: %w", atoll.ErrInvalid))
	}
	return id, err
}

// side returns the other cluster's side of a mirror.
func (p *peer) side(ctx context.Context, m catalog.Mirror) (*atollv1.Mirror, error) {
	r, err := ask(ctx, p, mirrorClient.ListMirrors, &atollv1.ListMirrorsRequest{Name: m.Name})
	if err == nil && (len(r.Mirrors) != 1 || r.Mirrors[0].Id != m.ID) {
		err = atoll.ErrNotExist
	}
	if err != nil {
		return nil, p.explainMissing(m, err)
	}
	return r.Mirrors[0], nil
}

// explainMissing says what to do if the other cluster does not know a mirror.
func (p *peer) explainMissing(m catalog.Mirror, err error) error {
	if !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	return api.WithHint(fmt.Errorf("remote %q does not have mirror %q any more: %w", p.remote.Name, m.Name, atoll.ErrNotExist),
		fmt.Sprintf("%q ends it here too, and leaves the media writable", "atoll mirror rm "+m.Name))
}
