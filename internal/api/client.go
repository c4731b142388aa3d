package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/progress"
)

// Client talks to the control API. Errors of its calls are of atoll's
// kinds. It may be used concurrently.
type Client struct {
	Cluster  atollv1connect.ClusterServiceClient
	Members  atollv1connect.MemberServiceClient
	Hosts    atollv1connect.HostServiceClient
	Volumes  atollv1connect.VolumeServiceClient
	Versions atollv1connect.VersionServiceClient
	Names    atollv1connect.NamespaceServiceClient
	Trash    atollv1connect.TrashServiceClient
	Mirrors  atollv1connect.MirrorServiceClient
	Users    atollv1connect.UserServiceClient
	SignOn   atollv1connect.SignOnServiceClient
	Tasks    atollv1connect.TaskServiceClient
	Remotes  atollv1connect.RemoteServiceClient
	Mounts   atollv1connect.MountServiceClient
	Insight  atollv1connect.InsightServiceClient
	Keys     atollv1connect.EncryptionServiceClient
	S3       atollv1connect.S3ServiceClient
	Demo     atollv1connect.DemoServiceClient
	http     *http.Client
	base     string
	cred     Credential
	tls      *tls.Config // nil for none
	direct   bool        // No proxy can be between the client and its servers.

	servers []failover.Address // servers are the addresses that the caller gave.
	// Only NewClusterClient sets the next two.
	failover      *failover.Transport
	stopDiscovery func()

	release *serverRelease

	opts    []connect.ClientOption
	invoked *sync.Map // by procedure, the *connect.Client of Invoke
}

// RuntimeDir returns the directory for the sockets of this user's programs:
// $ATOLL_RUNTIME_DIR, /run/atoll for root, $XDG_RUNTIME_DIR/atoll, else
// /tmp/atoll-UID. It need not exist.
func RuntimeDir() string {
	if d := os.Getenv("ATOLL_RUNTIME_DIR"); d != "" {
		return d
	}
	if os.Getuid() == 0 {
		return "/run/atoll"
	}
	if d := os.Getenv("XDG_RUNTIME_DIR"); d != "" {
		return filepath.Join(d, "atoll")
	}
	return filepath.Join(os.TempDir(), "atoll-"+strconv.Itoa(os.Getuid()))
}

// CheckPrivate tells whether a directory is this user's (or root's) alone, so
// that what listens in it can be trusted: names under /tmp can be taken by
// anyone first.
func CheckPrivate(dir string) error {
	st, err := os.Lstat(dir)
	if err != nil {
		return fmt.Errorf("directory %s: %v: %w", dir, err, atoll.ErrNotExist)
	}
	uid, _, ok := host.Owner(st)
	if !st.IsDir() || !ok || (uid != 0 && int(uid) != os.Getuid()) || st.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("directory %s is not this user's alone; remove it, or name another with ATOLL_RUNTIME_DIR: %w", dir, atoll.ErrDenied)
	}
	return nil
}

// DefaultSocket returns where the first server of this user listens, and where
// the command line looks when nothing else is said.
func DefaultSocket() string { return filepath.Join(RuntimeDir(), "api.sock") }

// NewClient returns a client for addr: "unix:/path", "host:port" or an
// http(s) URL. The credential may be empty on a Unix socket: then it is root's.
// tlsConf is used for https.
func NewClient(addr string, cred Credential, tlsConf *tls.Config) (*Client, error) {
	a, err := failover.Parse(addr, tlsConf != nil)
	if err != nil {
		return nil, err
	}
	return newClient(failover.Direct(a.Socket, tlsConf), []failover.Address{a}, cred, tlsConf), nil
}

func newClient(tr http.RoundTripper, servers []failover.Address, cred Credential, tlsConf *tls.Config) *Client {
	base := servers[0].URL
	hc, c := &http.Client{Transport: tr}, &Client{}
	opts := []connect.ClientOption{connect.WithProtoJSON(), connect.WithInterceptors(clientInterceptor{cred, c})}
	*c = Client{
		Cluster:  atollv1connect.NewClusterServiceClient(hc, base, opts...),
		Members:  atollv1connect.NewMemberServiceClient(hc, base, opts...),
		Hosts:    atollv1connect.NewHostServiceClient(hc, base, opts...),
		Volumes:  atollv1connect.NewVolumeServiceClient(hc, base, opts...),
		Versions: atollv1connect.NewVersionServiceClient(hc, base, opts...),
		Names:    atollv1connect.NewNamespaceServiceClient(hc, base, opts...),
		Trash:    atollv1connect.NewTrashServiceClient(hc, base, opts...),
		Mirrors:  newMirrorClient(hc, base, clientInterceptor{cred, c}),
		Users:    atollv1connect.NewUserServiceClient(hc, base, opts...),
		SignOn:   atollv1connect.NewSignOnServiceClient(hc, base, opts...),
		Tasks:    atollv1connect.NewTaskServiceClient(hc, base, opts...),
		Remotes:  atollv1connect.NewRemoteServiceClient(hc, base, opts...),
		Mounts:   atollv1connect.NewMountServiceClient(hc, base, opts...),
		Keys:     atollv1connect.NewEncryptionServiceClient(hc, base, opts...),
		Insight:  atollv1connect.NewInsightServiceClient(hc, base, opts...),
		S3:       atollv1connect.NewS3ServiceClient(hc, base, opts...),
		Demo:     atollv1connect.NewDemoServiceClient(hc, base, opts...),
		http:     hc, base: base, cred: cred, servers: servers, tls: tlsConf, opts: opts, invoked: new(sync.Map),
		release: new(serverRelease),
		direct:  !slices.ContainsFunc(servers, func(a failover.Address) bool { return a.Socket == "" }),
	}
	return c
}

// Invoke makes a unary call by the name of its procedure, whose response is an R.
func Invoke[R, Q any](ctx context.Context, c *Client, procedure string, request *Q) (*R, error) {
	cached, _ := c.invoked.Load(procedure)
	client, ok := cached.(*connect.Client[Q, R])
	if !ok {
		client = connect.NewClient[Q, R](c.http, strings.TrimRight(c.base, "/")+procedure, c.opts...)
		c.invoked.Store(procedure, client)
	}
	resp, err := client.CallUnary(ctx, connect.NewRequest(request))
	if err != nil {
		return nil, err
	}
	return resp.Msg, nil
}

// Get fetches a plain path of the server, such as /metrics, and returns the
// open response. The caller closes its body.
func (c *Client) Get(ctx context.Context, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", path, err)
	}
	c.cred.set(req.Header)
	resp, err := c.send(req)
	if err != nil {
		return nil, fmt.Errorf("get %s: %v: %w", path, err, atoll.ErrUnreachable)
	}
	return resp, nil
}

// send makes a plain request. The waits for its answer and its body count against the timeout of its meter.
func (c *Client) send(req *http.Request) (*http.Response, error) {
	meter := progress.From(req.Context())
	defer meter.Await()()
	resp, err := c.http.Do(req)
	if err == nil && meter != nil && resp.StatusCode != http.StatusSwitchingProtocols {
		resp.Body = awaitedBody{resp.Body, meter}
	}
	return resp, err
}

type awaitedBody struct {
	io.ReadCloser
	meter *progress.Meter
}

// Read implements io.Reader.
func (b awaitedBody) Read(p []byte) (int, error) {
	defer b.meter.Await()()
	return b.ReadCloser.Read(p)
}

// Anonymous reports whether the client shows no credential.
func (c *Client) Anonymous() bool { return c.cred == Credential{} }

// Close drops idle connections, and stops asking for the cluster's servers.
func (c *Client) Close() {
	if c.stopDiscovery != nil {
		c.stopDiscovery()
	}
	c.http.CloseIdleConnections()
}

// headerForwarded marks a call that one server passes on to another.
const headerForwarded = "Atoll-Forwarded"

type forwardedKey struct{}

// Forwarding marks ctx: calls of a Client under it say that a server passes them
// on, and whoever is asked does not pass them on again.
func Forwarding(ctx context.Context) context.Context {
	return context.WithValue(ctx, forwardedKey{}, true)
}

// Forwarded reports whether the call that ctx belongs to came from another
// server.
func Forwarded(ctx context.Context) bool { return ctx.Value(forwardedKey{}) != nil }

// clientInterceptor adds the credential, gives errors their kinds back, and leaves out
// of answers the addresses of data that cannot be reached from here.
type clientInterceptor struct {
	cred Credential
	c    *Client
}

func (i clientInterceptor) header(ctx context.Context, h http.Header) {
	i.cred.set(h)
	i.c.askForProgress(ctx, h)
	if Forwarded(ctx) {
		markForwarded(ctx, h)
	}
}

func (i clientInterceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return confirming(func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if err := i.c.checkTarget(req.Spec().Procedure); err != nil {
			return nil, err
		}
		if i.c.release.tooOld.Load() { // It may have been upgraded since.
			if err := i.c.checkRelease(ctx); err != nil {
				return nil, err
			}
		}
		i.header(ctx, req.Header())
		defer progress.From(ctx).Await()()
		resp, err := next(relayProgress(ctx), req)
		if err != nil {
			return nil, received(ctx, err)
		}
		if resp.Header().Get(headerProtocol) == "" {
			if err := i.c.checkRelease(ctx); err != nil {
				return nil, err
			}
		}
		i.c.observe(resp)
		return resp, nil
	})
}

// received is an error of a call as its caller sees it.
func received(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	return fromConnect(err)
}

func (i clientInterceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(relayProgress(ctx), spec)
		i.header(ctx, conn.RequestHeader())
		return &clientStream{conn, ctx}
	}
}

func (i clientInterceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// clientStream is a stream of answers whose errors have their kinds.
type clientStream struct {
	connect.StreamingClientConn
	ctx context.Context // of the call, for the reason of its end
}

// Send implements connect.StreamingClientConn.
func (s *clientStream) Send(msg any) error {
	defer progress.From(s.ctx).Await()()
	err := s.StreamingClientConn.Send(msg)
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return received(s.ctx, err)
}

// Receive implements connect.StreamingClientConn.
func (s *clientStream) Receive(msg any) error {
	meter := progress.From(s.ctx)
	defer meter.Await()()
	err := s.StreamingClientConn.Receive(msg)
	for diff, _ := msg.(*atollv1.DiffResponse); err == nil && diff.GetProgress() != ""; {
		meter.Relay(progress.Parse(diff.Progress))
		diff.Reset()
		err = s.StreamingClientConn.Receive(msg)
	}
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return received(s.ctx, err)
}
