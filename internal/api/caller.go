package api

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/pki"
)

// Caller is who makes a call. The zero Caller is nobody.
type Caller struct {
	Name   string
	Root   bool   // may do anything
	Viewer bool   // may only look at the cluster
	SignOn bool   // has logged in as a user of single sign-on
	Member string // id of the server of the cluster that calls, if one does
	Roles  []string
	Dir    string // as auth.Principal.Dir; no request from outside has one
	// Grant is set for a caller who has logged in at this server, or has shown a server's token.
	Grant *Grant
}

type callerKey struct{}

// CallerOf returns who makes the call that ctx belongs to.
func CallerOf(ctx context.Context) Caller {
	who, _ := ctx.Value(callerKey{}).(Caller)
	return who
}

// WithCaller returns a context for a call that who makes.
func WithCaller(ctx context.Context, who Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, who)
}

type authenticatedKey struct{}

// OnAuthenticated returns a context for the requests of a connection, under which Authenticated
// calls fn.
func OnAuthenticated(ctx context.Context, fn func()) context.Context {
	return context.WithValue(ctx, authenticatedKey{}, fn)
}

// Authenticated notes that the client of the connection that ctx belongs to has shown a valid
// credential.
func Authenticated(ctx context.Context) {
	if fn, ok := ctx.Value(authenticatedKey{}).(func()); ok {
		fn()
	}
}

// headerUser names the unprivileged user on whose behalf a server forwards a request. It
// counts only from members.
const headerUser = "Atoll-Forwarded-User"

// Credential is what a client shows: the server's token, which is root's, or the
// name and password of a user. The zero Credential shows nothing.
type Credential struct {
	Token          string
	User, Password string
}

// set adds the credential to a request. A user goes before a token, so that a
// token of the environment does not make root of one who said who he is.
func (c Credential) set(h http.Header) {
	switch {
	case c.User != "":
		r := http.Request{Header: h}
		r.SetBasicAuth(c.User, c.Password)
	case c.Token != "":
		h.Set("Authorization", bearer+c.Token)
	}
}

const bearer = "Bearer "

// loginTime bounds the check of a password, which may wait for others.
const loginTime = 15 * time.Second

// identify finds out who calls, the one place where that is done:
//
//   - a user, by name and password, or by a session of the console;
//   - else root: on the Unix socket, whose directory only the server's user can
//     enter, whoever says nothing; on TCP who shows a server's token, and members of the
//     cluster, which showed their certificate (the listener verified it) and which
//     have authorized what they pass on, unless they name the user it is from;
//   - nobody, for what needs no credential: /healthz, /metrics, and the call to
//     join, which carries a token of its own.
//
// All others are refused.
func identify(o Options, in *sessions, local bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := callerOf(o, in, local, r)
		r = r.WithContext(WithOrigin(r.Context(), requestOrigin(r, who, local)))
		open := r.URL.Path == "/healthz" || r.URL.Path == "/metrics" || r.URL.Path == atollv1connect.ClusterServiceJoinProcedure
		if r.URL.Path == "/healthz" {
			w.Header().Set(failover.ClusterHeader, o.Cluster)
		}
		if err != nil && !open {
			asksFirst := isFileClient(r)
			if !asksFirst || r.Header.Get("Authorization") != "" {
				o.Auditor.Noted(r.Context(), Call{What: "call", Peer: r.RemoteAddr, Err: err})
			}
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("WWW-Authenticate", "Bearer")
			if strings.Contains(r.Header.Get("Accept"), "text/html") { // so that a browser asks its user
				w.Header().Set("WWW-Authenticate", basicChallenge)
			} else if asksFirst {
				w.Header()["Www-Authenticate"] = []string{basicChallenge, "Bearer"}
			}
			if undecided(err) { // who calls may be right: it is not known now
				writeUndecided(w, in.explainLogin(err))
				return
			}
			w.WriteHeader(http.StatusUnauthorized)
			_ = json.NewEncoder(w).Encode(map[string]string{"code": "unauthenticated", "message": err.Error()})
			return
		}
		if err == nil {
			Authenticated(r.Context())
		}
		if !who.Root && who.Member == "" { // A user's call must not pass for a forwarded one.
			r.Header.Del(headerForwarded)
		}
		defer closeOnRevocation(r, who.Grant)()
		ctx, served := withRequest(w, r, who)
		defer served()
		next.ServeHTTP(w, r.WithContext(WithCaller(ctx, who)))
	})
}

const basicChallenge = `Basic realm="Atoll", charset="UTF-8"`

// isFileClient reports whether a request is one for files from a program such as wget or a WebDAV
// client, which sends a password only after a challenge. A page's requests must get none, or the
// browser would open its own dialog over the console.
func isFileClient(r *http.Request) bool {
	forFiles := strings.HasPrefix(r.URL.Path+"/", "/fs/") || r.URL.Path == "/" && (r.Method == http.MethodOptions || r.Method == "PROPFIND")
	return forFiles && r.Header.Get("Sec-Fetch-Site") == "" && !strings.HasPrefix(r.Header.Get("Authorization"), bearer)
}

func callerOf(o Options, in *sessions, local bool, r *http.Request) (Caller, error) {
	if name, password, ok := r.BasicAuth(); ok {
		wait := loginTime
		if r.URL.Path == atollv1connect.ClusterServiceGetStatusProcedure || r.URL.Path == atollv1connect.ClusterServiceDiagnoseProcedure {
			wait = in.loginWait()
		}
		ctx, cancel := context.WithTimeout(r.Context(), wait)
		defer cancel()
		return o.Logins.Login(ctx, name, password)
	}
	root := Caller{Name: "root", Root: true}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		leaf := r.TLS.PeerCertificates[0]
		_, id, err := pki.Identify(leaf)
		if err != nil || !pki.IsServer(leaf) {
			return Caller{}, errNoServer
		}
		if escaped := r.Header.Get(headerUser); escaped != "" {
			name, err := url.PathUnescape(escaped)
			return Caller{Name: name, Member: id}, err
		}
		root.Member, root.Roles = id, leaf.Subject.OrganizationalUnit
		return root, nil
	}
	if token := tokenOf(r); token != "" {
		return in.caller(r.Context(), token)
	}
	if local {
		return root, nil
	}
	got, ok := strings.CutPrefix(r.Header.Get("Authorization"), bearer)
	if ok && o.PeerGrant != nil {
		root.Grant = o.PeerGrant(got)
	}
	if root.Grant != nil || ok && o.Token != "" && subtle.ConstantTimeCompare([]byte(secretIn(got)), []byte(secretIn(o.Token))) == 1 {
		return root, nil
	}
	return Caller{}, errNoCredential
}

// secretIn returns the secret in a credential. What stands before it tells by which
// authority clients know the server, and changes with that.
func secretIn(token string) string { return token[strings.LastIndexByte(token, ':')+1:] }

// errNoServer refuses certificates that are not those of servers.
var errNoServer = errors.New("this certificate is not that of a server of the cluster")

// errNoCredential tells what is missing.
var errNoCredential = errors.New("this address needs the token from the server's credential file in the header Authorization: Bearer TOKEN, or a user's name and password")

// ActForCaller sets the header by which a server's request to another gets only the permissions of ctx's caller.
func ActForCaller(ctx context.Context, h http.Header) {
	h.Del(headerUser)
	if who := CallerOf(ctx); !who.Root {
		h.Set(headerUser, url.PathEscape(who.Name))
	}
}
