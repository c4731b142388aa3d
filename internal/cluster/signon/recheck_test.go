package signon_test

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/signon"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// closing is how long the servers may take to act on a user's new record.
const closing = 3 * time.Second

// consoleSession signs in as the console does.
func (c *cluster) consoleSession(subject string) *api.Client {
	c.t.Helper()
	flow, err := c.anonymous().BeginSignIn(c.t.Context(), api.SignInStart{Origin: c.settings.ConsoleUrls[0]})
	clienttest.NoError(c.t, err)
	answer, _ := json.Marshal(c.provider.authorize(c.t, flow, subject))
	_, text := c.send("POST", "/console/sso/finish", string(answer))
	var session struct {
		Token, Password string
		SignOn          bool
	}
	if err := json.Unmarshal([]byte(text), &session); err != nil || session.Token == "" || session.Password != "" || !session.SignOn {
		c.t.Fatalf("the console gets %s", text)
	}
	return c.dial(c.server, api.Credential{Token: session.Token})
}

// listsBuckets reports whether S3 accepts a key.
func (c *cluster) listsBuckets(key *atollv1.CreateAccessKeyResponse) bool {
	r, err := http.NewRequestWithContext(c.t.Context(), "GET", "http://"+c.server.S3Addr()+"/", nil)
	clienttest.NoError(c.t, err)
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	resp, err := (&http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true}).RoundTrip(signer.SignV4(*r, key.Key.Id, key.Secret, "", "us-east-1"))
	clienttest.NoError(c.t, err)
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// credentials gives alice one credential of each kind, and returns for each a function that reports whether it works.
func (c *cluster) credentials() map[string]func() bool {
	t, ctx := c.t, c.t.Context()
	login, session := c.signIn("alice"), c.consoleSession("alice")
	alice := c.as(login)
	key, err := alice.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{})
	clienttest.NoError(t, err)
	succeeds(t)(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "shared", User: "alice", Access: "read"}))
	redis := clienttest.DialRedis(t, c.server)
	redis.Want("+OK", "AUTH alice "+login.Password)
	return map[string]func() bool{
		"password": func() bool { return works(t, alice) == nil },
		"session":  func() bool { return works(t, session) == nil },
		"S3 key":   func() bool { return c.listsBuckets(key) },
		"grant": func() bool {
			return errorOf(alice.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "shared"})) == nil
		},
		"certificate": func() bool { // A certificate only names its user.
			return errorOf(c.server.Env().Auth.Identify(ctx, auth.LoggedIn("alice"))) == nil
		},
		"Redis connection": func() bool {
			_, _ = redis.Write([]byte("PING\r\n")) // The read reports an error.
			line, _ := redis.Reader.ReadString('\n')
			return line == "+PONG\r\n"
		},
	}
}

func TestEveryCredentialEnds(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		clienttest.CreateVolume(t, c.server, "shared", "")
		for _, way := range []struct {
			end  func()
			want string
		}{
			{func() { c.provider.remove("alice") }, "has ended the sign-in"},
			{func() { c.provider.put("alice", "alice", "other") }, "no group"},
			{func() {
				succeeds(t)(c.root.SignOn.RemoveIdentityProvider(t.Context(), &atollv1.RemoveIdentityProviderRequest{}))
			}, "removed or replaced"},
		} {
			c.provider.put("alice", "alice", "staff")
			credentials := c.credentials()
			c.provider.awaitRefreshes(t, 2)
			for what, ok := range credentials {
				if !ok() {
					t.Fatalf("the %s does not work while alice is admitted", what)
				}
			}
			way.end()
			within(t, recheck+closing, "all credentials end", func() bool {
				for _, ok := range credentials {
					if ok() {
						return false
					}
				}
				return true
			})
			wantText(t, c.suspended("alice"), way.want)
			eventually(t, "the event", func() bool { return strings.Contains(c.events(), "alice: suspended, because "+c.suspended("alice")) })
			if way.want == "removed or replaced" {
				break
			}
			c.provider.put("alice", "alice", "staff")
			c.signIn("alice")
			eventually(t, "the S3 key works again", credentials["S3 key"])
			if revived := credentials["password"](); revived != (way.want == "no group") || credentials["session"]() {
				t.Errorf("after %q and a new sign-in, the old session works or the old password's working is %v", way.want, revived)
			}
		}
	}, "--s3", "127.0.0.1:0")
}

func TestRolesFollowTheProvider(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		c.provider.put("alice", "alice", "ops")
		alice, session := c.as(c.signIn("alice")), c.consoleSession("alice")
		c.provider.inject(faults{noIDToken: true}) // The groups then come from the UserInfo endpoint.
		c.provider.put("alice", "alice", "audit")
		within(t, recheck+closing, "the administrator's session ends", func() bool { return works(t, session) != nil })
		if u := c.user("alice"); u.Admin || !u.Viewer || works(t, alice) != nil {
			t.Errorf("alice should be a viewer: %v", u)
		}

		c.settings.Recheck, c.settings.Grace = durationpb.New(time.Hour), durationpb.New(time.Hour)
		clienttest.NoError(t, c.set(""))
		time.Sleep(closing)
		c.settings.Users = []string{"audit"}
		clienttest.NoError(t, c.set(""))
		within(t, closing, "new settings apply", func() bool { return !c.user("alice").Viewer })
		before := c.provider.countRefreshes()
		time.Sleep(2 * recheck)
		if n := c.provider.countRefreshes() - before; n > 0 {
			t.Errorf("%d checks before they are due", n)
		}
	})
}

func TestGracePeriod(t *testing.T) {
	tiertest.Standard(t)
	runCluster(t, func(t *testing.T, c *cluster) {
		alice := c.as(c.signIn("alice"))
		for _, outage := range []faults{failsAt("", http.StatusBadGateway), failsAt("token", http.StatusUnauthorized), {forged: true}, {claims: object{"sub": "bob", "groups": "ops"}}} {
			c.provider.awaitRefreshes(t, 1)
			time.Sleep(time.Second)
			c.provider.inject(outage)
			time.Sleep(grace / 2)
			clienttest.NoError(t, works(t, alice))
			wantText(t, c.doctor(), `who are not confirmed: 1; "alice" will be suspended first`)
			within(t, grace/2+closing, "alice is suspended", func() bool { return errors.Is(works(t, alice), atoll.ErrDenied) })
			wantText(t, c.suspended("alice"), "grace period")
			c.provider.inject(faults{})
			within(t, recheck+closing, "her login works again", func() bool { return works(t, alice) == nil })
		}
		c.provider.inject(failsAt("", http.StatusBadGateway))
		eventually(t, "status reports the outage", func() bool { return strings.Contains(c.doctor(), "cannot check users at the identity provider") })
	})
}

func TestWithoutRefreshToken(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		c.provider.inject(faults{noRefreshToken: true})
		wantRefusal(t, errorOf(c.trySignIn("alice")), atoll.ErrDenied, "no refresh token")
		if u := c.user("alice"); u != nil {
			t.Errorf("a refused sign-in has created %v", u)
		}
		c.settings.AllowNoRefresh = true
		clienttest.NoError(t, c.set(""))
		alice := c.as(c.signIn("alice"))
		wantText(t, c.doctor(), "has issued no refresh token (allow the scope offline_access")
		time.Sleep(grace / 2)
		clienttest.NoError(t, works(t, alice))
		within(t, grace/2+closing, "alice is suspended", func() bool { return works(t, alice) != nil })
		c.signIn("alice")
		clienttest.NoError(t, works(t, alice))
	})
}

// The provider has replaced the refresh token by the time that its answer arrives.
func TestRefreshTokenOutlastsChangesAndStops(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		alice := c.as(c.signIn("alice"))
		clienttest.CreateVolume(t, c.server, "shared", "")
		for _, meanwhile := range []func(){
			func() {
				succeeds(t)(c.root.Names.SetGrant(t.Context(), &atollv1.SetGrantRequest{Path: "shared", User: "alice", Access: "read"}))
			},
			func() { c.restart(server.Options{}) },
		} {
			asked := make(chan struct{})
			c.provider.inject(faults{at: "token", answer: func(w http.ResponseWriter, r *http.Request) {
				_ = r.ParseForm()
				var status int
				var body object
				c.provider.locked(func() { c.provider.faults = faults{}; status, body = c.provider.token(r) })
				close(asked)
				time.Sleep(500 * time.Millisecond)
				reply(w, status, body)
			}})
			<-asked
			meanwhile()
			c.provider.awaitRefreshes(t, 2)
		}
		succeeds(t)(alice.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "shared"}))
	})
}

func TestChangesOfAUserDoNotPutOffItsSuspension(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		c.signIn("alice")
		cat := c.server.Env().Catalog
		c.provider.inject(faults{meanwhile: func() {
			if u, err := cat.User(t.Context(), "alice"); err == nil {
				_, _ = cat.UpdateUser(t.Context(), u) // It may lose against the suspension.
			}
		}})
		c.provider.remove("alice")
		within(t, recheck+closing, "alice is suspended", func() bool { return c.suspended("alice") != "" })
	})
}

func TestServerWithWrongClock(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		login := c.signIn("alice")
		c.restart(server.Options{Machine: server.Machine{WallClock: func() time.Time { return time.Now().Add(time.Hour) }}})
		wantRefusal(t, errorOf(c.trySignIn("alice")), atoll.ErrDenied, "a clock is wrong")
		wantText(t, c.doctor(), "clock differs from the cluster's by 1h0m")
		c.provider.put("alice", "alice", "ops")
		eventually(t, "checks go on", func() bool { return c.user("alice").Admin })
		c.provider.inject(faults{skew: time.Hour})
		c.provider.awaitRefreshes(t, 2)
		clienttest.NoError(t, works(t, c.as(login)))

		// The records are now dated an hour ahead, which must put off neither the checks nor the end of the grace period.
		c.provider.inject(failsAt("", http.StatusBadGateway))
		c.restart(server.Options{})
		within(t, grace+recheck+closing, "alice is suspended", func() bool { return c.suspended("alice") != "" })
	})
}

func TestLoginsEnd(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		end := func(by *api.Client, password string) error {
			return errorOf(by.SignOn.EndLogins(t.Context(), &atollv1.EndLoginsRequest{User: "alice", Password: password}))
		}
		first, second, session := c.signIn("alice"), c.signIn("alice"), c.consoleSession("alice")
		c.provider.put("bob", "bob", "staff")
		clienttest.WantError(t, end(c.as(c.signIn("bob")), ""), atoll.ErrDenied)
		clienttest.WantError(t, works(t, c.as(api.SignedIn{User: "bob", Password: first.Password})), atoll.ErrDenied)
		clienttest.NoError(t, end(c.as(first), first.Password))
		clienttest.WantError(t, works(t, c.as(first)), atoll.ErrDenied)
		clienttest.NoError(t, errors.Join(works(t, c.as(second)), works(t, session), end(c.root, "")))
		clienttest.WantError(t, works(t, c.as(second)), atoll.ErrDenied)
		within(t, closing, "the session ends", func() bool { return works(t, session) != nil })

		c.settings.LoginLife = durationpb.New(time.Minute)
		clienttest.NoError(t, c.set(""))
		oldest, next := c.as(c.signIn("alice")), c.as(c.signIn("alice"))
		for range 49 {
			c.signIn("alice")
		}
		clienttest.WantError(t, works(t, oldest), atoll.ErrDenied)
		clienttest.NoError(t, works(t, next))
		within(t, time.Minute+closing, "the login expires", func() bool { return works(t, next) != nil })

		succeeds(t)(c.root.Users.DeleteUser(t.Context(), &atollv1.DeleteUserRequest{Name: "bob"}))
		eventually(t, "bob's refresh token is deleted", func() bool {
			checks, err := c.server.Env().Catalog.SignOnChecks(t.Context())
			return err == nil && len(checks) == 1
		})
	})
}

func TestMistakenSettingsCostNoPassword(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		alice := c.as(c.signIn("alice"))
		setUsers := func(group string, suspended bool) {
			c.settings.Users = []string{group}
			clienttest.NoError(t, c.set(""))
			eventually(t, "the new group applies", func() bool { return (c.suspended("alice") != "") == suspended })
		}
		setUsers("interns", true)
		c.provider.awaitRefreshes(t, 2)
		setUsers("staff", false)
		clienttest.NoError(t, works(t, alice))

		cat := c.server.Env().Catalog
		p := *cat.State().Overrides.Provider
		for _, id := range []string{"other", clientID} { // The mock knows only one client, so no command could set another.
			p.ClientID, p.Set = id, p.Set.Add(time.Second)
			clienttest.NoError(t, cat.SetProvider(t.Context(), p, clientSecret, nil))
			eventually(t, "the client ID applies", func() bool { return strings.Contains(c.suspended("alice"), "client ID") == (id != clientID) })
		}
		clienttest.NoError(t, works(t, alice))

		setUsers("interns", true)
		time.Sleep(grace + recheck)
		setUsers("staff", false)
		clienttest.WantError(t, works(t, alice), atoll.ErrDenied)
	})
}

func TestSuspendedUserSignsOut(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ended, kept := c.signIn("alice"), c.signIn("alice")
		c.provider.put("alice", "alice")
		eventually(t, "alice is suspended", func() bool { return c.suspended("alice") != "" })
		for _, login := range []api.SignOut{{User: "alice", Password: ended.Password}, {User: "root", Password: kept.Password}, {User: "nobody", Password: "x"}} {
			clienttest.NoError(t, c.as(ended).SignOut(t.Context(), login))
		}
		clienttest.WantError(t, c.anonymous().SignOut(t.Context(), api.SignOut{User: "alice"}), atoll.ErrInvalid)
		c.provider.put("alice", "alice", "staff")
		eventually(t, "the other password works again", func() bool { return works(t, c.as(kept)) == nil })
		clienttest.WantError(t, works(t, c.as(ended)), atoll.ErrDenied)
		wantText(t, c.events(), "alice: signed out")
	})
}

func TestRefreshTokenOutlastsAFailedWrite(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		c.settings.Recheck, c.settings.Grace = durationpb.New(time.Hour), durationpb.New(time.Hour) // The server itself asks nothing.
		clienttest.NoError(t, c.set(""))
		alice := c.as(c.signIn("alice"))
		leader := signon.New(signon.Options{Catalog: c.server.Env().Catalog, Net: testNet{}, Note: func(context.Context, catalog.Event) {}})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.provider.inject(faults{at: "keys", answer: func(http.ResponseWriter, *http.Request) { cancel() }}) // The token is replaced by then.
		if leader.CheckAll(ctx) == nil {
			t.Fatal("the write has succeeded")
		}
		c.provider.inject(faults{})
		clienttest.NoError(t, leader.CheckAll(t.Context()))
		clienttest.NoError(t, works(t, alice))
	})
}

// testNet dials as the test's clients do.
type testNet struct{ host.Net }

func (testNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return virtualtest.DialContext(ctx, "tcp", addr)
}

func TestClockJumpEndsNoGracePeriod(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		login := c.signIn("alice")
		eventually(t, "the cluster has recorded its time", func() bool { return errorOf(c.server.Env().Catalog.RecordTime(t.Context())) == nil })
		c.provider.inject(failsAt("", http.StatusBadGateway))
		c.restart(server.Options{Machine: server.Machine{WallClock: func() time.Time { return time.Now().Add(48 * time.Hour) }}})
		time.Sleep(2 * recheck)
		clienttest.NoError(t, works(t, c.as(login)))
		within(t, grace+closing, "alice is suspended", func() bool { return c.suspended("alice") != "" })
	})
}
