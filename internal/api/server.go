package api

import (
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Options configure the handlers.
type Options struct {
	Services Services
	Faults   bool // Faults has Services.Demo served.
	Logins   Logins
	Rights   Rights
	Auditor  Auditor
	Monitor  Monitor
	Healthy  func() error // Healthy returns nil when the server can serve.
	Metrics  http.Handler // serves /metrics
	Token    string       // bearer token for TCP
	Mounts   []Mount      // what else is served under the same addresses
	Console  http.Handler // the console's page and what it consists of, for anybody; nil for none

	// SignOn, if set, lets users sign in at an identity provider.
	SignOn SignOn
	// TLS says that the handler for TCP is served over TLS.
	TLS bool
	// Cluster is the cluster's ID, by which clients recognize its servers.
	Cluster string
	// PeerGrant, if set, returns the grant of a bearer token that is root's at any server of the cluster, or nil.
	PeerGrant func(token string) *Grant
}

// Mount serves another protocol at a path, which ends in "/" for all below it.
// It needs no bearer token: the handlers look at who calls themselves. Requests
// that a browser sends on behalf of some page are refused before them, unless
// the fields say otherwise.
type Mount struct {
	Path string
	TCP  http.Handler // nil: not served there
	Unix http.Handler // on the server's own socket, which only its user can reach
	// Pages lets pages call that this server has sent itself.
	Pages bool
	// Origins are those of other pages that may call, as browsers write them; "*" is all.
	Origins []string
	// Shown, if not nil, lets any page link to and embed what GET answers. It reports
	// whether scripts may read that, too: if nobody can guess the address.
	Shown func(*http.Request) bool
	// Known, if not nil, is instead of the two for callers that are known, as those of
	// calls are: CallerOf tells who they are.
	Known http.Handler
}

// NewHandlers returns the handler for TCP, which wants to know who calls, and the
// one for the Unix socket, where who says nothing is root.
func NewHandlers(o Options) (tcp, unix http.Handler) {
	mux := http.NewServeMux()
	serveCalls(mux, o)
	mux.HandleFunc("GET /healthz", healthz(o.Healthy, o.Monitor))
	if o.Metrics != nil {
		mux.Handle("GET /metrics", o.Metrics)
	}
	serveProfiles(mux)
	private, public := http.NewServeMux(), http.NewServeMux()
	in := newSessions(o.Logins, o.Healthy)
	mux.HandleFunc("POST "+CodePath, func(w http.ResponseWriter, r *http.Request) {
		in.serveCode(w, r, o.TLS)
		if CallerOf(r.Context()).Root {
			o.Auditor.Noted(r.Context(), Call{What: "create a login code for the console"})
		}
	})
	private.Handle("/", identify(o, in, true, reportProgress(mux)))
	known := identify(o, in, false, http.NewCrossOriginProtection().Handler(reportProgress(mux)))
	public.Handle("/", known)
	if o.Console != nil {
		public.Handle("POST "+loginPath, refusePages(http.HandlerFunc(in.serveLogin), true))
		public.Handle("POST "+logoutPath, refusePages(http.HandlerFunc(in.serveLogout), true))
		serveSignIn(public, o, in)
		public.Handle("GET /{$}", o.Console)
		public.Handle("GET /web/", o.Console)
	}
	for _, m := range o.Mounts {
		if m.Known != nil {
			mux.Handle(m.Path, forwarded(m.Known))
			if len(m.Origins) > 0 {
				public.Handle(m.Path, admitOrigins(m.Origins, known))
			}
		}
		if m.Unix != nil {
			private.Handle(m.Path, withAddress(m.Unix, true))
		}
		if m.TCP != nil {
			public.Handle(m.Path, withAddress(admitPages(m), false))
		}
	}
	return refuseTricks(announceRelease(public)), refuseTricks(announceRelease(private))
}

// IsControl reports whether a request is for the control API, the console, a health check, metrics or a profile.
func IsControl(r *http.Request) bool {
	for _, prefix := range []string{"/atoll.v1.", "/web/", "/console/", "/debug/pprof/"} {
		if strings.HasPrefix(r.URL.Path, prefix) {
			return true
		}
	}
	return r.URL.Path == "/" || r.URL.Path == "/healthz" || r.URL.Path == "/metrics"
}

// refuseTricks refuses addresses with "." or ".." in them: the mux would send their
// clients to where these lead.
func refuseTricks(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for e := range strings.SplitSeq(r.URL.Path, "/") {
			if e == "." || e == ".." {
				WriteError(w, http.StatusBadRequest, fmt.Errorf("address %q has the element %q: %w", r.URL.Path, e, atoll.ErrInvalid))
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// forwarded notes which requests another server has passed on.
func forwarded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(headerForwarded) != "" {
			r = r.WithContext(Forwarding(r.Context()))
		}
		next.ServeHTTP(w, r)
	})
}

// serveProfiles serves Go's profiles to root.
func serveProfiles(mux *http.ServeMux) {
	for path, h := range map[string]http.HandlerFunc{
		"": pprof.Index, "cmdline": pprof.Cmdline, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace,
	} {
		mux.HandleFunc("/debug/pprof/"+path, func(w http.ResponseWriter, r *http.Request) {
			if !CallerOf(r.Context()).Root {
				http.Error(w, "only root may read profiles", http.StatusForbidden)
				return
			}
			h(w, r)
		})
	}
}

// maxRequest bounds the message of a call.
const maxRequest = 1 << 20

// serveCalls registers the services.
func serveCalls(mux *http.ServeMux, o Options) {
	server, s := connect.NewServer(serverInterceptor{o.Rights, o.Auditor, o.Monitor}.wrap), o.Services
	atollv1connect.RegisterClusterServiceHandler(server, s.Cluster)
	atollv1connect.RegisterMemberServiceHandler(server, s.Members)
	atollv1connect.RegisterHostServiceHandler(server, s.Hosts)
	atollv1connect.RegisterVolumeServiceHandler(server, s.Volumes)
	atollv1connect.RegisterVersionServiceHandler(server, s.Versions)
	atollv1connect.RegisterNamespaceServiceHandler(server, s.Names)
	atollv1connect.RegisterTrashServiceHandler(server, s.Trash)
	atollv1connect.RegisterMirrorServiceHandler(server, s.Mirrors)
	atollv1connect.RegisterUserServiceHandler(server, s.Users)
	atollv1connect.RegisterTaskServiceHandler(server, s.Tasks)
	atollv1connect.RegisterRemoteServiceHandler(server, s.Remotes)
	atollv1connect.RegisterMountServiceHandler(server, s.Mounts)
	atollv1connect.RegisterInsightServiceHandler(server, s.Insight)
	atollv1connect.RegisterEncryptionServiceHandler(server, s.Keys)
	atollv1connect.RegisterS3ServiceHandler(server, s.S3)
	if o.SignOn != nil {
		atollv1connect.RegisterSignOnServiceHandler(server, o.SignOn)
	}
	if o.Faults {
		atollv1connect.RegisterDemoServiceHandler(server, s.Demo)
	}
	// Calls refuse a JSON field that they do not know: a misspelled "dryRun" must not delete. Client speaks JSON too,
	// except to MirrorService, so a newer server or client must leave out a new field unless it needs its effect.
	strictJSON := connectproto.NewJSONCodec()
	strictJSON.UnmarshalOptions.DiscardUnknown = false
	connecthttp.Mount(callMux{mux}, server, connecthttp.WithCodecs(connectproto.NewBinaryCodec(), strictJSON), connecthttp.WithReadMaxBytes(maxRequest))
}

// callMux adapts the routes that Connect registers.
type callMux struct{ mux *http.ServeMux }

// Handle implements connecthttp.ServeMux.
func (m callMux) Handle(pattern string, h http.Handler) {
	switch {
	case strings.HasSuffix(pattern, "/"): // An unknown method is 404, like an unknown service. Connect would answer 501.
		h = http.NotFoundHandler()
	case pattern == atollv1connect.MirrorServiceGetMirrorPagesProcedure:
		h = withResponseController(h)
	}
	m.mux.Handle(pattern, h)
}

// admitPages lets those pages of other origins through that a mount is for.
func admitPages(m Mount) http.Handler {
	next := refusePages(m.TCP, m.Pages)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin, head := r.Header.Get("Origin"), w.Header()
		head.Add("Vary", "Origin")
		switch {
		case origin != "" && (slices.Contains(m.Origins, origin) || slices.Contains(m.Origins, "*")):
			head.Set("Access-Control-Allow-Origin", origin)
			head.Set("Access-Control-Allow-Credentials", "true") // clients of hprose ask for it; no mount looks at them
			if r.Method == http.MethodOptions {
				head.Set("Access-Control-Allow-Headers", "Content-Type, Range")
				head.Set("Access-Control-Max-Age", "600")
				w.WriteHeader(http.StatusNoContent)
				return
			}
		case m.Shown == nil || r.Method != http.MethodGet && r.Method != http.MethodHead:
			next.ServeHTTP(w, r)
			return
		case origin != "" && m.Shown(r):
			head.Set("Access-Control-Allow-Origin", "*")
		}
		r = r.Clone(r.Context()) // from here on it is as any program's
		r.Header.Del("Origin")
		r.Header.Del("Sec-Fetch-Site")
		next.ServeHTTP(w, r)
	})
}

// refusePages refuses what a browser sends for a page of another origin, also by
// GET, and what reaches a loopback address under a foreign host name. With own, the
// server's own pages may send more than a browser does by itself.
func refusePages(next http.Handler, own bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site, origin := r.Header.Get("Sec-Fetch-Site"), r.Header.Get("Origin")
		if _, host, _ := strings.Cut(origin, "://"); own && host == r.Host {
			origin = ""
		}
		foreign := site != "" && site != "none" && site != "same-origin" || origin != ""
		if foreign || !ownName(r) {
			http.Error(w, "requests from web pages are not allowed", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// ownName reports whether a request that came over loopback names a loopback
// host, so that a foreign name that was made to point there is of no use.
func ownName(r *http.Request) bool {
	addr, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	tcp, _ := addr.(*net.TCPAddr)
	if tcp == nil || !tcp.IP.IsLoopback() {
		return true
	}
	name := r.Host
	if h, _, err := net.SplitHostPort(name); err == nil {
		name = h
	}
	ip := net.ParseIP(strings.Trim(name, "[]"))
	return name == "" || name == "localhost" || ip != nil
}

// Calls end after so long without progress. The longer limit is for those that may wait or read for hours
// without a report.
const (
	longCall  = 24 * time.Hour
	otherCall = 10 * time.Minute
)

// Unbounded is the time limit of a call that bounds each of its steps instead.
const Unbounded = 365 * 24 * time.Hour

// limitOf returns how long a call may make no progress.
func limitOf(procedure string) time.Duration {
	switch procedure {
	case atollv1connect.VersionServiceDiffProcedure, atollv1connect.VersionServiceListVersionsProcedure, atollv1connect.MemberServiceListEventsProcedure:
		return longCall
	case atollv1connect.MirrorServiceSyncMirrorProcedure, atollv1connect.MirrorServicePromoteMirrorProcedure, atollv1connect.MirrorServiceResyncMirrorProcedure:
		return Unbounded
	case atollv1connect.ClusterServiceListLossesProcedure, atollv1connect.ClusterServiceSetNodeProcedure: // They may read all manifests.
		return longCall
	case atollv1connect.VolumeServiceEstimateCompressionProcedure: // It makes a thousand scattered reads.
		return longCall
	case atollv1connect.ClusterServiceResumeDeletionProcedure: // A dry run lists all stores.
		return longCall
	case atollv1connect.VolumeServiceCheckVolumeProcedure, atollv1connect.ClusterServiceAdoptSegmentsProcedure, atollv1connect.ClusterServiceDiscardSegmentsProcedure:
		return Unbounded
	}
	return otherCall
}
