package s3

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxPolicy is the size of the largest bucket policy.
	maxPolicy = 20 << 10
	// maxGrants bounds the keys and prefixes of a policy, which every anonymous request is compared with.
	maxGrants = 1000
	arnPrefix = "arn:aws:s3:::"
)

var errOtherResource = malformedPolicy("A resource must be this bucket, or keys in it.")

// grant lets anyone read the objects with a prefix, or list them.
type grant struct {
	Prefix string `json:"prefix"`
	Exact  bool   `json:"exact,omitempty"` // Only this very key, or this very prefix of a listing, is meant.
	List   bool   `json:"list,omitempty"`
	ACL    bool   `json:"acl,omitempty"` // The grant comes from ACLs, not from the policy.
}

func (g grant) covers(subject string) bool {
	return subject == g.Prefix || !g.Exact && strings.HasPrefix(subject, g.Prefix)
}

// oneOrMore is a JSON array that may be written as its only element.
type oneOrMore[T any] []T

// UnmarshalJSON implements json.Unmarshaler.
func (list *oneOrMore[T]) UnmarshalJSON(text []byte) error {
	if !bytes.HasPrefix(text, []byte("[")) {
		text = slices.Concat([]byte("["), text, []byte("]"))
	}
	return decodeStrictly(text, (*[]T)(list))
}

func decodeStrictly(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

type statement struct {
	Sid, Effect                          string
	Principal                            json.RawMessage
	Action, Resource                     oneOrMore[string]
	Condition                            map[string]map[string]json.RawMessage
	NotPrincipal, NotAction, NotResource json.RawMessage
}

func malformedPolicy(why string) error { return refuse(400, "MalformedPolicy", "%s", why) }

// policyFault names the field that keeps valid JSON from being a policy.
func policyFault(err error) error {
	if wrong, is := errors.AsType[*json.UnmarshalTypeError](err); is {
		return refuse(400, "MalformedPolicy", "The policy has a JSON %s where that is not allowed, at %.80q.", wrong.Value, cmp.Or(wrong.Field, "its top level"))
	}
	return refuse(400, "MalformedPolicy", "The policy has an %.100s.", strings.TrimPrefix(err.Error(), "json: ")) // It says "unknown field" and the name.
}

// decodePolicy returns a policy's statements, with their actions in lower case.
func decodePolicy(text []byte) ([]statement, error) {
	var policy struct {
		Version, ID string
		Statement   oneOrMore[statement]
	}
	if !json.Valid(text) {
		return nil, malformedPolicy("The policy is not JSON.")
	}
	if err := decodeStrictly(text, &policy); err != nil {
		return nil, policyFault(err)
	}
	if len(policy.Statement) == 0 {
		return nil, malformedPolicy("The policy has no statement.")
	}
	for _, s := range policy.Statement {
		for i, action := range s.Action {
			s.Action[i] = strings.ToLower(action)
		}
	}
	return policy.Statement, nil
}

// parsePolicy returns what a bucket policy allows anyone. The policy may also deny the ACL private. parsePolicy refuses
// every other, since ignoring a part could allow too much.
func parsePolicy(text []byte, bucket string) (grants []grant, err error) {
	statements, err := decodePolicy(text)
	if err != nil {
		return nil, err
	}
	seen := map[grant]bool{}
	for _, s := range statements {
		knownEffect := s.Effect == "Allow" || s.Effect == "Deny"
		switch {
		case !knownEffect || !isEveryone(s.Principal) || s.NotPrincipal != nil || s.NotAction != nil || s.NotResource != nil:
			return nil, notImplemented(`policies other than those that allow the principal "*" to read, or deny it the ACL private`)
		case len(s.Action) == 0 || len(s.Resource) == 0:
			return nil, malformedPolicy("A statement needs an action and a resource.")
		case s.Effect == "Deny":
			if err := s.checkDenial(bucket); err != nil {
				return nil, err
			}
			continue
		}
		// Only three actions are valid, and only one resource has prefixes, so without repetitions the work is linear.
		resources := distinct(s.Resource)
		for _, action := range distinct(s.Action) {
			for _, resource := range resources {
				more, err := s.grants(action, resource, bucket)
				if err != nil {
					return nil, err
				}
				for _, g := range more {
					if !seen[g] {
						seen[g], grants = true, append(grants, g)
					}
				}
			}
		}
	}
	if len(grants) > maxGrants {
		return nil, refuse(400, "MalformedPolicy", "A policy can name at most %d keys and prefixes.", maxGrants)
	}
	return grants, nil
}

func distinct(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

func isEveryone(principal json.RawMessage) bool {
	var named struct{ AWS oneOrMore[string] }
	return string(principal) == `"*"` || decodeStrictly(principal, &named) == nil && slices.Equal(named.AWS, []string{"*"})
}

// grants returns what a statement allows for one of its actions and one of its resources.
func (s statement) grants(action, resource, bucket string) ([]grant, error) {
	name, pattern, onObjects := strings.Cut(resource, "/")
	switch {
	case name != arnPrefix+bucket:
		return nil, errOtherResource
	case action == "s3:getbucketlocation": // Every grant includes it.
		return nil, nil
	case action != "s3:getobject" && action != "s3:listbucket":
		return nil, notImplemented("the action %.40q in policies, only s3:GetObject and s3:ListBucket", action)
	case action == "s3:getobject" && onObjects && len(s.Condition) == 0:
		g, err := parsePattern(pattern)
		return []grant{g}, err
	case action == "s3:getobject" && onObjects:
		return nil, notImplemented("conditions on s3:GetObject")
	case action == "s3:getobject" || onObjects: // The action does not apply to this resource.
		return nil, nil
	case len(s.Condition) == 0:
		return []grant{{List: true}}, nil
	}
	return s.listGrants()
}

// listGrants reads a condition on the prefix of a listing.
func (s statement) listGrants() (grants []grant, err error) {
	for operator, keys := range s.Condition {
		var prefixes oneOrMore[string]
		otherOperator := operator != "StringEquals" && operator != "StringLike"
		if len(s.Condition) > 1 || len(keys) != 1 || otherOperator || json.Unmarshal(keys["s3:prefix"], &prefixes) != nil {
			return nil, notImplemented("conditions other than one StringEquals or StringLike on s3:prefix")
		}
		for _, prefix := range prefixes {
			g := grant{Prefix: prefix, Exact: true}
			if operator == "StringLike" {
				if g, err = parsePattern(prefix); err != nil {
					return nil, err
				}
			}
			g.List = true
			grants = append(grants, g)
		}
	}
	return grants, nil
}

func parsePattern(pattern string) (grant, error) {
	prefix, wild := strings.CutSuffix(pattern, "*")
	if strings.ContainsAny(prefix, "*?") || strings.Contains(prefix, "${") {
		return grant{}, notImplemented("variables in policies, or wildcards other than a final *")
	}
	return grant{Prefix: prefix, Exact: !wild}, nil
}

func (q *request) putPolicy() error {
	text, err := q.readAll(maxPolicy)
	if err != nil {
		return err
	}
	grants, err := parsePolicy(text, q.bucket.Name)
	if err := cmp.Or(err, checkPolicyEffect(text)); err != nil {
		return err
	}
	if len(grants) > 0 && q.bucket.Rules.block().BlockPolicy {
		return accessDenied("The bucket's public access block refuses public policies.")
	}
	return q.configure(http.StatusNoContent, func(r *Rules) { r.setPolicy(string(text), grants) })
}

func (q *request) getPolicy() error {
	text := policyFor(q.bucket.Name, q.bucket.Rules.Policy)
	if text == "" {
		return refuse(404, "NoSuchBucketPolicy", "The bucket has no policy.")
	}
	q.w.Header().Set("Content-Type", "application/json")
	q.w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	q.begin(http.StatusOK)
	return q.write([]byte(text))
}
