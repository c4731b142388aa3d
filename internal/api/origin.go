package api

import (
	"context"
	"net/http"
	"net/url"
)

// Origin is the client that a request first came from. Events record it, and the calls that endanger locks ask for LocalAddress.
type Origin struct {
	User    string
	Address string // Address is HOST:PORT, or LocalAddress.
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

// OriginOf returns the zero Origin for a server's own work, and for what an older release has forwarded.
func OriginOf(ctx context.Context) Origin {
	o, _ := ctx.Value(originKey{}).(Origin)
	return o
}

func requestOrigin(r *http.Request, who Caller, local bool) Origin {
	switch {
	case who.Member != "":
		fields, _ := url.ParseQuery(r.Header.Get(headerOrigin)) // A malformed field stays empty.
		return Origin{User: fields.Get("user"), Address: fields.Get("address")}
	case local:
		return Origin{User: who.Name, Address: LocalAddress}
	}
	return Origin{User: who.Name, Address: r.RemoteAddr}
}

// markForwarded sets the headers of a request that this server forwards.
func markForwarded(ctx context.Context, h http.Header) {
	o := OriginOf(ctx)
	h.Set(headerForwarded, "1")
	h.Set(headerOrigin, url.Values{"user": {o.User}, "address": {o.Address}}.Encode())
}
