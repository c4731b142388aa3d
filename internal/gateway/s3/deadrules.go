package s3

import (
	"slices"
	"strings"
	"unicode"
)

// A rule that can match nothing is refused when it is set. One that is stored stays readable.

// whyNoKey returns why no key begins with a prefix, or with exact equals it. It returns "" if one can.
func whyNoKey(prefix string, exact bool) string {
	key := prefix
	if !exact && !strings.HasSuffix(prefix, "/") { // The last name goes on.
		key = prefix[:strings.LastIndexByte(prefix, '/')+1]
	}
	_, err := parseKey(key)
	switch {
	case strings.HasPrefix(prefix, "/"):
		return "No key begins with a slash."
	case key == "" && exact:
		return "It names no key."
	case key == "" || err == nil:
		return ""
	}
	return describe(err).message
}

// checkPolicyEffect refuses a valid policy with an action or a prefix that applies to nothing.
func checkPolicyEffect(text []byte) error {
	statements, err := decodePolicy(text)
	for i := 0; i < len(statements) && err == nil; i++ {
		err = statements[i].checkEffect()
	}
	return err
}

func (s statement) checkEffect() error {
	var onObjects, onBucket bool
	var subjects []grant
	for _, resource := range s.Resource {
		_, pattern, hasKeys := strings.Cut(resource, "/")
		onObjects, onBucket = onObjects || hasKeys, onBucket || !hasKeys
		if g, err := parsePattern(pattern); hasKeys && err == nil {
			subjects = append(subjects, g)
		}
	}
	if s.Effect == "Allow" && slices.Contains(s.Action, "s3:listbucket") {
		listed, _ := s.listGrants() // parsePolicy reports the error.
		subjects = append(subjects, listed...)
	}
	for _, g := range subjects {
		if why := whyNoKey(g.Prefix, g.Exact && !g.List); why != "" {
			return refuse(400, "MalformedPolicy", "%.200q in the policy can match no object. %s", g.Prefix, why)
		}
	}
	for _, action := range s.Action {
		ofBucket := action == "s3:listbucket" || action == actionPutBucketACL
		switch {
		case action == "s3:getbucketlocation": // Every grant includes it.
		case ofBucket && !onBucket:
			return refuse(400, "MalformedPolicy", "The action %s applies to no resource of its statement. It needs the bucket itself, without a slash.", action)
		case !ofBucket && !onObjects:
			return refuse(400, "MalformedPolicy", "The action %s applies to no resource of its statement. It needs keys, as in BUCKET/*.", action)
		}
	}
	return nil
}

// checkLifecyclePrefix takes a prefix that may be nil.
func checkLifecyclePrefix(prefix *string) error {
	if prefix == nil {
		return nil
	}
	if why := whyNoKey(*prefix, false); why != "" {
		return invalidArgument("The prefix %.200q can match no object. %s", *prefix, why)
	}
	return nil
}

// checkOrigin refuses a pattern that fits no browser's header Origin. That is "null", or a scheme and a host with any other port than the usual.
func checkOrigin(pattern string) error {
	scheme, host, hasScheme := strings.Cut(strings.ToLower(pattern), "://")
	if !hasScheme {
		scheme, host = "", scheme
	}
	why := ""
	switch {
	case host == "" || strings.ContainsFunc(pattern, func(r rune) bool { return r <= ' ' || r == ',' || r > unicode.MaxASCII }):
		why = "is one address in ASCII, such as https://example.com"
	case strings.ContainsAny(host, "/?#"):
		why = "ends with its host or port, and has no slash or path after that"
	case !hasScheme && !strings.Contains(host, "*") && strings.ContainsAny(host, ".:"):
		why = "begins with a scheme, such as https://"
	case scheme == "https" && strings.HasSuffix(host, ":443"), scheme == "http" && strings.HasSuffix(host, ":80"):
		why = "leaves out the usual port of its scheme"
	default:
		return nil
	}
	return invalidRequest("%.200q can match no request: an origin %s.", pattern, why)
}
