package http

import (
	"fmt"
	"maps"
	nethttp "net/http"
	"net/url"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// checkQuery refuses a query of which a part would have no effect. A plain GET may have any, since links carry
// parameters for caches.
func checkQuery(r *nethttp.Request) error {
	query, malformed := url.ParseQuery(r.URL.RawQuery)
	known, strict := parametersOf(r.Method, query)
	if !strict || r.Method == nethttp.MethodGet && r.Header.Get(headerTree) == treeRequest { // Another server asks for a tree.
		return nil
	}
	if malformed != nil {
		return fmt.Errorf("query: %v: %w", malformed, atoll.ErrInvalid)
	}
	for _, key := range slices.Sorted(maps.Keys(query)) {
		values, isKnown := known[key]
		switch {
		case !isKnown:
			return fmt.Errorf("the parameter %.40q has no effect on this %s request: %w", key, r.Method, atoll.ErrInvalid)
		case len(query[key]) > 1:
			return fmt.Errorf("the parameter %s is given twice: %w", key, atoll.ErrInvalid)
		case values != nil && !slices.Contains(values, query.Get(key)):
			return fmt.Errorf("the parameter %s takes %q, not %.40q: %w", key, values, query.Get(key), atoll.ErrInvalid)
		}
	}
	return nil
}

// parameters holds the values that each parameter of a request can have, or nil for any.
type parameters map[string][]string

// parametersOf returns the parameters that a request reads, and whether it refuses others.
func parametersOf(method string, query url.Values) (known parameters, strict bool) {
	on := []string{"", "1", "true"} // Such a parameter counts by its presence.
	switch method {
	case nethttp.MethodGet, nethttp.MethodHead:
		return parametersOfGet(query, on)
	case nethttp.MethodPut, "MKCOL":
		return parameters{"parents": on}, true
	case nethttp.MethodDelete:
		return parameters{"all": on, "moved": on}, true
	case "MOVE", "COPY":
		return nil, true
	case nethttp.MethodPatch:
		switch {
		case query.Has("quota"):
			return parameters{"quota": on, "user": nil, "bytes": nil, "files": nil}, true
		case query.Has("trash") && query.Get("back") != "":
			return parameters{"trash": on, "back": nil}, true
		case query.Has("trash"):
			return parameters{"trash": on, "days": nil}, true
		}
		return nil, true
	}
	return nil, false
}

func parametersOfGet(query url.Values, on []string) (known parameters, strict bool) {
	for _, question := range []struct {
		key    string
		values []string
		with   parameters
	}{
		{"stat", append(on, "follow"), parameters{"versioned": on}},
		{"list", append(on, "all"), parameters{"versioned": on}},
		{"diff", nil, parameters{"versioned": on}},
		{"object-versions", append(on, "deleted"), parameters{"from": nil}},
		{"quota", on, parameters{"user": nil}},
		{"sums", on, parameters{}},
		{"usage", on, parameters{}},
		{"trash", on, parameters{}},
	} {
		if query.Has(question.key) {
			question.with[question.key] = question.values
			return question.with, true
		}
	}
	return nil, false
}
