package signon_test

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

const (
	recheck = 5 * time.Second
	grace   = 30 * time.Second
)

var (
	eventually = clienttest.Eventually
	succeeds   = clienttest.Succeeds
	errorOf    = clienttest.ErrorOf
)

// cluster is a server whose identity provider is a mock.
type cluster struct {
	t        *testing.T
	config   *server.Config
	server   *server.Server
	root     *api.Client
	provider *mockProvider
	settings *atollv1.IdentityProvider
}

// runCluster runs a test in virtual time. The provider knows alice, who is in the group of users.
func runCluster(t *testing.T, body func(*testing.T, *cluster), flags ...string) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c := &cluster{t: t, provider: startMockProvider(t), config: servertest.Config(t, clienttest.Dir(t), append(flags, "--redis", "127.0.0.1:0")...)}
		c.start(server.Options{})
		c.settings = &atollv1.IdentityProvider{
			Issuer: c.provider.issuer, ClientId: clientID, ConsoleUrls: []string{"http://" + c.server.APIAddr()},
			Admins: []string{"ops"}, Users: []string{"staff"}, Viewers: []string{"audit"},
			Recheck: durationpb.New(recheck), Grace: durationpb.New(grace),
		}
		clienttest.NoError(t, c.set(clientSecret))
		c.provider.put("alice", "alice", "staff")
		body(t, c)
	})
}

func (c *cluster) start(o server.Options) {
	c.server = servertest.Start(c.t, c.config, o)
	c.root = clienttest.API(c.t, c.server)
}

func (c *cluster) restart(o server.Options) {
	clienttest.Stop(c.t, c.server)
	c.start(o)
}

// set sends c.settings.
func (c *cluster) set(secret string) error {
	return errorOf(c.root.SignOn.SetIdentityProvider(c.t.Context(), &atollv1.SetIdentityProviderRequest{Provider: c.settings, ClientSecret: secret}))
}

func (c *cluster) dial(s *server.Server, cred api.Credential) *api.Client {
	client, err := virtualtest.NewAPIClient("http://"+s.APIAddr(), cred, nil)
	clienttest.NoError(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

func (c *cluster) anonymous() *api.Client { return c.dial(c.server, api.Credential{}) }

// as connects with a terminal's login.
func (c *cluster) as(login api.SignedIn) *api.Client {
	return c.dial(c.server, api.Credential{User: login.User, Password: login.Password})
}

// authorize begins a terminal's sign-in, and returns the provider's answer for a subject.
func (c *cluster) authorize(subject string) api.SignInAnswer {
	c.t.Helper()
	flow, err := c.anonymous().BeginSignIn(c.t.Context(), api.SignInStart{})
	clienttest.NoError(c.t, err)
	return c.provider.authorize(c.t, flow, subject)
}

func (c *cluster) trySignIn(subject string) (api.SignedIn, error) {
	c.t.Helper()
	return c.anonymous().FinishSignIn(c.t.Context(), c.authorize(subject))
}

func (c *cluster) signIn(subject string) api.SignedIn {
	c.t.Helper()
	login, err := c.trySignIn(subject)
	clienttest.NoError(c.t, err)
	return login
}

// user returns nil if there is no such user.
func (c *cluster) user(name string) *atollv1.User {
	c.t.Helper()
	r, err := c.root.Users.ListUsers(c.t.Context(), &atollv1.ListUsersRequest{})
	clienttest.NoError(c.t, err)
	if i := slices.IndexFunc(r.Users, func(u *atollv1.User) bool { return u.Name == name }); i >= 0 {
		return r.Users[i]
	}
	return nil
}

func (c *cluster) suspended(name string) string { return c.user(name).GetSignOn().GetSuspended() }

// doctor returns the findings, one in each line.
func (c *cluster) doctor() (text string) {
	c.t.Helper()
	r, err := c.root.Cluster.Diagnose(c.t.Context(), &atollv1.DiagnoseRequest{})
	clienttest.NoError(c.t, err)
	for _, f := range r.Findings {
		text += f.Level + ": " + f.What + " (" + f.Fix + ")\n"
	}
	return text
}

// events returns all events, one in each line.
func (c *cluster) events() (text string) {
	c.t.Helper()
	for e, err := range api.Messages(c.root.Members.ListEvents(c.t.Context(), &atollv1.ListEventsRequest{})) {
		clienttest.NoError(c.t, err)
		text += e.Object + ": " + e.Text + "\n"
	}
	return text
}

// send makes a request as a browser does, and follows no redirect.
func (c *cluster) send(method, path, body string, headers ...string) (*http.Response, string) {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), method, "http://"+c.server.APIAddr()+path, strings.NewReader(body))
	clienttest.NoError(c.t, err)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp, err := (&http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true}).RoundTrip(r)
	clienttest.NoError(c.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	clienttest.NoError(c.t, err)
	return resp, string(text)
}

// works makes a call that every user may make.
func works(t *testing.T, client *api.Client) error {
	return errorOf(client.Cluster.GetStatus(t.Context(), &atollv1.GetStatusRequest{}))
}

// within waits until ok returns true, and fails the test if that takes longer than promised.
func within(t *testing.T, promised time.Duration, what string, ok func() bool) {
	t.Helper()
	began := time.Now()
	eventually(t, what, ok)
	if took := time.Since(began); took > virtualtest.Limit(promised, clienttest.Timeout) {
		t.Errorf("%s took %v, want at most %v", what, took, promised)
	}
}

func wantRefusal(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q and %q", err, text, kind)
	}
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("no %q in:\n%s", part, text)
		}
	}
}

func queryOf(t *testing.T, address string) url.Values {
	t.Helper()
	u, err := url.Parse(address)
	clienttest.NoError(t, err)
	return u.Query()
}
