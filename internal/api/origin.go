package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/atollstore/atoll/internal/base/pki"
)

// Origin is the client that a request first came from. Events record it, and the calls that endanger locks ask for LocalAddress.
type Origin struct {
	User    string
	Address string // Address is HOST:PORT, or LocalAddress.
	Admin   bool   // Admin keeps the user's events apart from those of others. It allows nothing.
}

// LocalAddress is the address of a client on a Unix socket.
const LocalAddress = "local"

// headerOrigin has the Origin of a forwarded request, in the form of a query. It counts only from members.
const headerOrigin = "Atoll-Origin"

type originKey struct{}

// WithOrigin returns a context for work that a client has asked for.
func WithOrigin(ctx context.Context, o Origin) context.Context {
	return context.WithValue(ctx, originKey{}, o)
}

// OriginOf returns the zero Origin for a server's own work.
func OriginOf(ctx context.Context) Origin {
	o, _ := ctx.Value(originKey{}).(Origin)
	return o
}

// WithUser names the user of the client in ctx, for a gateway that finds that out by itself.
func WithUser(ctx context.Context, name string, admin bool) context.Context {
	return WithOrigin(ctx, Origin{User: name, Address: OriginOf(ctx).Address, Admin: admin})
}

// withAddress gives the requests of such a gateway their client's address.
func withAddress(next http.Handler, local bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var who Caller
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && pki.IsServer(r.TLS.PeerCertificates[0]) {
			_, who.Member, _ = pki.Identify(r.TLS.PeerCertificates[0]) // After an error it is no member.
		}
		next.ServeHTTP(w, r.WithContext(WithOrigin(r.Context(), Origin{Address: requestOrigin(r, who, local).Address})))
	})
}

func requestOrigin(r *http.Request, who Caller, local bool) Origin {
	switch {
	case who.Member != "":
		fields, _ := url.ParseQuery(r.Header.Get(headerOrigin)) // A malformed field stays empty.
		return Origin{User: fields.Get("user"), Address: fields.Get("address"), Admin: fields.Get("admin") == "true"}
	case local:
		return Origin{User: who.Name, Address: LocalAddress, Admin: who.Root}
	}
	return Origin{User: who.Name, Address: r.RemoteAddr, Admin: who.Root}
}

// markForwarded sets the headers of a request that this server forwards.
func markForwarded(ctx context.Context, h http.Header) {
	o := OriginOf(ctx)
	h.Set(headerForwarded, "1")
	h.Set(headerOrigin, url.Values{"user": {o.User}, "address": {o.Address}, "admin": {strconv.FormatBool(o.Admin)}}.Encode())
}
