package cli

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// This file compares what an imported key could do at MinIO with what it would be allowed here. It errs towards
// finding a gain: an Allow with a condition counts for nothing, and a Deny counts whatever its condition.

// iamPolicy is a policy as MinIO exports it.
type iamPolicy struct {
	Statement []struct {
		Effect                 string
		Action, Resource       iamList
		NotAction, NotResource iamList
		Condition              map[string]map[string]json.RawMessage
	}
}

// iamList is a JSON array of patterns that may be written as its only element.
type iamList []string

// UnmarshalJSON implements json.Unmarshaler.
func (list *iamList) UnmarshalJSON(text []byte) error {
	if bytes.HasPrefix(text, []byte(`"`)) {
		text = slices.Concat([]byte("["), text, []byte("]"))
	}
	return json.Unmarshal(text, (*[]string)(list))
}

// covers reports whether a pattern matches all that subject stands for, in which only a final "*" is a wildcard.
func (list iamList) covers(subject string) bool {
	return slices.ContainsFunc(list, func(pattern string) bool {
		expression := strings.NewReplacer(`\*`, ".*", `\?`, "[^*]").Replace(regexp.QuoteMeta(pattern))
		matches, _ := regexp.MatchString("(?s)^"+expression+"$", subject) // An invalid pattern matches nothing.
		return matches
	})
}

// touches reports whether a pattern may match anything that subject stands for.
func (list iamList) touches(subject string) bool {
	start, open := strings.CutSuffix(subject, "*")
	return slices.ContainsFunc(list, func(pattern string) bool {
		wild := strings.IndexAny(pattern, "*?$")
		return pattern == subject || open && strings.HasPrefix(pattern, start) || wild >= 0 && strings.HasPrefix(start, pattern[:wild])
	})
}

// allows reports whether the policy allows an action on all of a resource. Listings have the given prefix.
func (p iamPolicy) allows(action, resource, prefix string) (allowed bool) {
	for _, s := range p.Statement {
		negated := len(s.NotAction)+len(s.NotResource) > 0
		if s.Effect != "Allow" {
			if negated || s.Action.covers(action) && s.Resource.touches(resource) {
				return false
			}
			continue
		}
		var prefixes iamList
		like := s.Condition["StringLike"]
		onlyPrefixes := len(s.Condition) == 1 && len(like) == 1 && json.Unmarshal(like["s3:prefix"], &prefixes) == nil
		holds := len(s.Condition) == 0 || action == "s3:ListBucket" && onlyPrefixes && prefixes.covers(prefix+"*")
		// MinIO also applies the resource BUCKET/* to the bucket itself.
		allowed = allowed || !negated && holds && s.Action.covers(action) && (s.Resource.covers(resource) || s.Resource.covers(resource+"/"))
	}
	return allowed
}

// checkPolicies refuses a key that would read, list, write or delete more here than each of its policies allows.
func checkPolicies(policies []iamPolicy, req *atollv1.CreateAccessKeyRequest) error {
	bucket, objects := "*", "*"
	if req.Bucket != "" {
		bucket, objects = req.Bucket, req.Bucket+"/"+req.Prefix+"*"
	}
	rights := [][2]string{{"s3:GetObject", objects}, {"s3:ListBucket", bucket}}
	if !req.ReadOnly {
		rights = append(rights, [2]string{"s3:PutObject", objects}, [2]string{"s3:DeleteObject", objects})
	}
	var gains []string
	for _, right := range rights {
		if slices.ContainsFunc(policies, func(p iamPolicy) bool { return !p.allows(right[0], "arn:aws:s3:::"+right[1], req.Prefix) }) {
			gains = append(gains, right[0]+" on "+right[1])
		}
	}
	if gains == nil {
		return nil
	}
	return fmt.Errorf("the key would gain rights that its policy does not give: %s; limit it with --bucket, --prefix and --read-only, or accept that with --ignore-policy",
		strings.Join(gains, ", "))
}

// policies returns those that limit the key in its file: its own, and that of its user. Most files name none.
func (k *savedKey) policies(file []byte) (policies []iamPolicy, _ error) {
	if k.policy != "" {
		var own iamPolicy
		if json.Unmarshal([]byte(k.policy), &own) != nil {
			return nil, errors.New("the key's policy cannot be read; --ignore-policy imports the key without it")
		}
		if len(own.Statement) > 0 { // Otherwise the account has its user's rights.
			policies = append(policies, own)
		}
	}
	if !k.verbatim {
		return policies, nil
	}
	export, err := readIAMExport(file)
	if err != nil || export.policies == nil {
		return policies, err
	}
	user := k.id
	if k.parent != "" {
		user = k.parent
	}
	if _, listed := export.users[user]; !listed && !k.federated { // The account is root's.
		return policies, nil
	}
	return append(policies, export.policyOf(user)), nil
}

// iamExport has what MinIO's export says about rights.
type iamExport struct {
	policies                  map[string]iamPolicy
	users                     map[string]struct{}
	groups                    map[string]iamGroup
	ofUser, ofGroup, ofRemote map[string]struct{ Policy string }
}

type iamGroup struct {
	Status  string
	Members []string
}

func readIAMExport(file []byte) (e iamExport, _ error) {
	archive, err := zip.NewReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return e, err
	}
	parts := map[string]any{
		"policies.json": &e.policies, "users.json": &e.users, "groups.json": &e.groups,
		"user_mappings.json": &e.ofUser, "group_mappings.json": &e.ofGroup, "stsuser_mappings.json": &e.ofRemote,
	}
	for _, f := range archive.File {
		name := path.Base(f.Name)
		if parts[name] == nil {
			continue
		}
		text, err := readArchived(f)
		if err != nil || json.Unmarshal(text, parts[name]) != nil {
			return e, fmt.Errorf("%s cannot be read; --ignore-policy imports the key without it", name)
		}
	}
	return e, nil
}

// policyOf joins the policies of a user and of its enabled groups.
func (e iamExport) policyOf(user string) (all iamPolicy) {
	names := e.ofUser[user].Policy + "," + e.ofRemote[user].Policy
	for name, g := range e.groups {
		if g.Status != "disabled" && slices.Contains(g.Members, user) {
			names += "," + e.ofGroup[name].Policy
		}
	}
	for name := range strings.SplitSeq(names, ",") {
		all.Statement = append(all.Statement, e.policies[strings.TrimSpace(name)].Statement...)
	}
	return all
}
