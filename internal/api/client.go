package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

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

	calls *connect.Client // calls speaks JSON.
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
	calls := c.newCalls(connecthttp.NewTransport(hc, base, connecthttp.WithProtoJSON(), connecthttp.WithReadMaxBytes(0))) // A listing has no largest size.
	*c = Client{
		Cluster:  atollv1connect.NewClusterServiceClient(calls),
		Members:  atollv1connect.NewMemberServiceClient(calls),
		Hosts:    atollv1connect.NewHostServiceClient(calls),
		Volumes:  atollv1connect.NewVolumeServiceClient(calls),
		Versions: atollv1connect.NewVersionServiceClient(calls),
		Names:    atollv1connect.NewNamespaceServiceClient(calls),
		Trash:    atollv1connect.NewTrashServiceClient(calls),
		Mirrors:  atollv1connect.NewMirrorServiceClient(c.newCalls(mirrorTransport(hc, base))),
		Users:    atollv1connect.NewUserServiceClient(calls),
		SignOn:   atollv1connect.NewSignOnServiceClient(calls),
		Tasks:    atollv1connect.NewTaskServiceClient(calls),
		Remotes:  atollv1connect.NewRemoteServiceClient(calls),
		Mounts:   atollv1connect.NewMountServiceClient(calls),
		Keys:     atollv1connect.NewEncryptionServiceClient(calls),
		Insight:  atollv1connect.NewInsightServiceClient(calls),
		S3:       atollv1connect.NewS3ServiceClient(calls),
		Demo:     atollv1connect.NewDemoServiceClient(calls),
		http:     hc, base: base, cred: cred, servers: servers, tls: tlsConf, calls: calls,
		release: new(serverRelease),
		direct:  !slices.ContainsFunc(servers, func(a failover.Address) bool { return a.Socket == "" }),
	}
	return c
}

// Invoke makes a unary call by the name of its procedure, whose response is an R.
func Invoke[R, Q any](ctx context.Context, c *Client, procedure string, request *Q) (*R, error) {
	response := new(R)
	if err := c.calls.CallUnary(ctx, connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: procedure}, request, response); err != nil {
		return nil, err
	}
	return response, nil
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
