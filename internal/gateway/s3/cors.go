package s3

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

const (
	maxCORSRules = 100
	varyCORS     = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
)

type corsRule struct {
	ID      string   `xml:"ID,omitempty" json:"id,omitempty"`
	Origins []string `xml:"AllowedOrigin" json:"origins"`
	Methods []string `xml:"AllowedMethod" json:"methods"`
	Headers []string `xml:"AllowedHeader" json:"headers,omitempty"`
	Expose  []string `xml:"ExposeHeader" json:"expose,omitempty"`
	MaxAge  *int     `xml:"MaxAgeSeconds" json:"maxAge,omitempty"`
}

type corsConfiguration struct {
	Rules []corsRule `xml:"CORSRule"`
}

func (q *request) getCORS() error {
	if len(q.bucket.Rules.CORS) == 0 {
		return refuse(404, "NoSuchCORSConfiguration", "The bucket has no CORS rules.")
	}
	return q.replyEncoded("CORSConfiguration", corsConfiguration{q.bucket.Rules.CORS})
}

func (q *request) putCORS() error {
	var c corsConfiguration
	if err := q.readXML(&c, maxRulesBody); err != nil {
		return err
	}
	if len(c.Rules) == 0 || len(c.Rules) > maxCORSRules {
		return errMalformedXML
	}
	for _, rule := range c.Rules {
		switch {
		case len(rule.Origins) == 0 || len(rule.Methods) == 0:
			return errMalformedXML
		case slices.ContainsFunc(rule.Methods, func(m string) bool { return !slices.Contains([]string{"GET", "HEAD", "PUT", "POST", "DELETE"}, m) }):
			return invalidRequest("A CORS rule can allow GET, HEAD, PUT, POST and DELETE.")
		case slices.ContainsFunc(slices.Concat(rule.Origins, rule.Headers), func(p string) bool { return strings.Count(p, "*") > 1 }):
			return invalidRequest("An origin or header can have at most one wildcard.")
		}
		for _, origin := range rule.Origins {
			if err := checkOrigin(origin); err != nil {
				return err
			}
		}
	}
	return q.configure(http.StatusOK, func(r *Rules) { r.CORS = c.Rules })
}

// matchesAny reports whether text fits one of the patterns, each of which has at most one wildcard.
func matchesAny(patterns []string, text string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		before, after, wild := strings.Cut(strings.ToLower(pattern), "*")
		if !wild {
			return text == before
		}
		rest, ok := strings.CutPrefix(text, before)
		return ok && strings.HasSuffix(rest, after)
	})
}

// allowOrigin sets the headers of the first CORS rule that fits the request, and reports whether there is one.
func (q *request) allowOrigin() bool {
	in, out := q.r.Header, q.w.Header()
	if len(q.bucket.Rules.CORS) == 0 {
		q.allowPresigned()
		return false
	}
	out.Set("Vary", varyCORS)
	origin, method := in.Get("Origin"), cmp.Or(in.Get("Access-Control-Request-Method"), q.r.Method)
	headers := strings.FieldsFunc(in.Get("Access-Control-Request-Headers"), func(r rune) bool { return r == ',' || r == ' ' })
	for _, rule := range q.bucket.Rules.CORS {
		if origin == "" || !matchesAny(rule.Origins, origin) || !slices.Contains(rule.Methods, method) ||
			slices.ContainsFunc(headers, func(name string) bool { return !matchesAny(rule.Headers, name) }) {
			continue
		}
		if slices.Contains(rule.Origins, "*") {
			origin = "*"
		} else {
			out.Set("Access-Control-Allow-Credentials", "true")
		}
		out.Set("Access-Control-Allow-Origin", origin)
		out.Set("Access-Control-Allow-Methods", strings.Join(rule.Methods, ", "))
		if len(headers) > 0 {
			out.Set("Access-Control-Allow-Headers", strings.Join(headers, ", "))
		}
		if len(rule.Expose) > 0 {
			out.Set("Access-Control-Expose-Headers", strings.Join(rule.Expose, ", "))
		}
		if rule.MaxAge != nil {
			out.Set("Access-Control-Max-Age", strconv.Itoa(*rule.MaxAge))
		}
		return true
	}
	return false
}

// checkPreflight runs before the bucket is looked up, so that its answer does not reveal whether that exists.
func checkPreflight(h http.Header) error {
	if h.Get("Origin") == "" || h.Get("Access-Control-Request-Method") == "" {
		return refuse(400, "BadRequest", "A preflight request needs the headers Origin and Access-Control-Request-Method.")
	}
	return nil
}

func (q *request) preflight() error {
	if !q.allowOrigin() {
		return errAccessDenied
	}
	return q.finish(http.StatusOK)
}
