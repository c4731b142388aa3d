package kv

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// ExternalEtcd says how to reach an etcd that is run by others.
type ExternalEtcd struct {
	Endpoints []string // Endpoints has the same form as for DialEtcd.
	// CA, Cert and Key name PEM files: the CA of etcd's certificates (by default the system's CAs), and the
	// client certificate, which is read for each connection.
	CA, Cert, Key string
	// User and Password log in to an etcd with authentication.
	User, Password string
	// Quota is etcd's --quota-backend-bytes, which it does not report before 3.6; 0 means 2 GiB.
	Quota int64
}

// Dial connects and waits until one endpoint answers. It returns ErrInvalid for settings that contradict each
// other, ErrDenied when a certificate or the password is refused.
func (x ExternalEtcd) Dial(ctx context.Context, log *slog.Logger) (*Etcd, error) {
	config, err := x.tlsConfig()
	if err == nil {
		err = x.check(config != nil)
	}
	if err != nil {
		return nil, fmt.Errorf("external etcd: %w", err)
	}
	e, err := dialEtcd(x.Endpoints, config, x.User, x.Password, log)
	if err != nil {
		return nil, err
	}
	e.quota = x.Quota
	if err := e.awaitAnswer(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("reach etcd at %s: %w", strings.Join(x.Endpoints, ", "), err), e.Close())
	}
	return e, nil
}

// check refuses settings under which etcd's client would drop TLS silently, or send
// the password over a network in the clear.
func (x ExternalEtcd) check(withTLS bool) error {
	if (x.User == "") != (x.Password == "") {
		return fmt.Errorf("a user and a password go together: %w", atoll.ErrInvalid)
	}
	for _, endpoint := range x.Endpoints {
		addr, plain := strings.CutPrefix(endpoint, "http://")
		if plain && withTLS {
			return fmt.Errorf("endpoint %s has no TLS, but a CA or certificate is given; use https: %w", endpoint, atoll.ErrInvalid)
		}
		if withTLS || x.User == "" || strings.HasPrefix(endpoint, "https://") || strings.HasPrefix(endpoint, "unix:") || strings.HasPrefix(endpoint, "unixs:") {
			continue
		}
		if !atoll.Loopback(addr) {
			return fmt.Errorf("endpoint %s would get the password unencrypted; use https: %w", endpoint, atoll.ErrInvalid)
		}
	}
	return nil
}

// tlsConfig returns nil when no file is named.
func (x ExternalEtcd) tlsConfig() (*tls.Config, error) {
	if x.CA == "" && x.Cert == "" && x.Key == "" {
		return nil, nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if x.CA != "" {
		text, err := textfile.Read(x.CA)
		if err != nil {
			return nil, fmt.Errorf("read the CA: %w: %w", err, atoll.ErrInvalid)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(text)) {
			return nil, fmt.Errorf("read the CA: %s holds no PEM certificate: %w", x.CA, atoll.ErrInvalid)
		}
	}
	if (x.Cert == "") != (x.Key == "") {
		return nil, fmt.Errorf("a client certificate and its key go together: %w", atoll.ErrInvalid)
	}
	if x.Cert == "" {
		return config, nil
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := textfile.KeyPair(x.Cert, x.Key)
		if err != nil {
			return nil, fmt.Errorf("read the client certificate %s: %w: %w", x.Cert, err, atoll.ErrInvalid)
		}
		return &pair, nil
	}
	_, err := config.GetClientCertificate(nil)
	return config, err
}

// awaitAnswer returns when one endpoint has answered, and directs requests there. It
// gives up early when all refuse this client.
func (e *Etcd) awaitAnswer(ctx context.Context) error {
	ctx, done := bound(ctx)
	defer done()
	for {
		var errs []error
		refused := 0
		for i, c := range e.clients {
			err := probeRead(ctx, c)
			if err == nil {
				e.move(0, i, false)
				return nil
			}
			// gRPC keeps only the text of a failed handshake.
			if strings.Contains(err.Error(), "tls: ") {
				err = fmt.Errorf("%w: %w", err, atoll.ErrDenied)
			} else {
				err = kind(err)
			}
			errs = append(errs, err)
			if errors.Is(err, atoll.ErrDenied) {
				refused++
			}
		}
		if refused == len(e.clients) || retry.Sleep(ctx, retryPause) != nil {
			return errors.Join(errs...)
		}
	}
}

// probeRead returns nil if the member accepts this client, with or without a quorum. It reads, because many
// releases of etcd reserve their status for the root role. Unlike the client's own call, it reports why there is no connection.
func probeRead(ctx context.Context, c *clientv3.Client) error {
	ctx, done := context.WithTimeout(ctx, statusTimeout)
	defer done()
	_, err := pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("/atoll/"), Serializable: true})
	if err = rpctypes.Error(err); errors.Is(err, rpctypes.ErrPermissionDenied) { // The user may have a narrower prefix.
		return nil
	}
	return err
}

// etcdLogin adds a token to the calls of one connection, and gets another when etcd
// has forgotten it. etcd's client has this too, but it logs in while it dials, so a
// member that is down would stop the start, and again for every stream: a password
// hash and a write for each renewal of a lease.
type etcdLogin struct {
	user, password string
	token          atomic.Pointer[string] // token is nil before the login, and empty if etcd needs none.
	lock           chan struct{}          // lock has capacity 1 and is held while logging in.
}

func loginOptions(user, password string) []grpc.DialOption {
	if user == "" {
		return nil
	}
	l := &etcdLogin{user: user, password: password, lock: make(chan struct{}, 1)}
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(l.unary), grpc.WithChainStreamInterceptor(l.stream)}
}

// authorize returns ctx with the token.
func (l *etcdLogin) authorize(ctx context.Context, conn *grpc.ClientConn) (context.Context, *string, error) {
	token := l.token.Load()
	if token == nil {
		select {
		case l.lock <- struct{}{}:
			defer func() { <-l.lock }()
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
		token = l.token.Load()
		if token == nil {
			resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: l.user, Password: l.password})
			if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled) {
				return nil, nil, err
			}
			token = new(resp.GetToken())
			l.token.Store(token)
		}
	}
	if *token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *token)
	}
	return ctx, token, nil
}

// expired reports whether err says that etcd rejected the token, and if so forgets the token.
func (l *etcdLogin) expired(token *string, err error) bool {
	switch err = rpctypes.Error(err); {
	case errors.Is(err, rpctypes.ErrInvalidAuthToken), errors.Is(err, rpctypes.ErrAuthOldRevision), errors.Is(err, rpctypes.ErrUserEmpty):
		l.token.CompareAndSwap(token, nil)
		return true
	}
	return false
}

func (l *etcdLogin) unary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if _, login := req.(*pb.AuthenticateRequest); login {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	for retried := false; ; retried = true {
		call, token, err := l.authorize(ctx, conn)
		if err != nil {
			return err
		}
		if err = invoke(call, method, req, reply, conn, opts...); !l.expired(token, err) || retried {
			return err
		}
	}
}

func (l *etcdLogin) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, token, err := l.authorize(ctx, conn)
	if err != nil {
		return nil, err
	}
	s, err := open(ctx, desc, conn, method, opts...)
	if err != nil {
		return nil, err
	}
	return loginStream{s, l, token}, nil
}

// loginStream notices when a stream is refused for its token.
type loginStream struct {
	grpc.ClientStream
	login *etcdLogin
	token *string
}

// RecvMsg implements grpc.ClientStream.
func (s loginStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	s.login.expired(s.token, err)
	return err
}
