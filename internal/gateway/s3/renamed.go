package s3

import (
	"encoding/json"
	"regexp"
	"strings"
)

// policyFor returns a stored policy with a bucket's present name in its resources. The policy stays in effect through a
// rename and in a mirror, and clients must be able to put back what they get. All other text stays as it was sent.
func policyFor(bucket, policy string) string {
	statements, _ := decodePolicy([]byte(policy)) // putPolicy stores only valid ones.
	renamed := map[string]string{}
	for _, s := range statements {
		for _, resource := range s.Resource {
			if name, _, _ := strings.Cut(resource, "/"); name != arnPrefix+bucket {
				renamed[resource] = arnPrefix + bucket + resource[len(name):]
			}
		}
	}
	if len(renamed) == 0 {
		return policy
	}
	return jsonString.ReplaceAllStringFunc(policy, func(literal string) string {
		var text string
		if json.Unmarshal([]byte(literal), &text) != nil || renamed[text] == "" {
			return literal
		}
		encoded, _ := json.Marshal(renamed[text]) // Encoding a string cannot fail.
		return string(encoded)
	})
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// PrivateRules returns stored rules by which nobody can read without a key: without a public policy or ACL, and
// with the objects' public ACLs blocked. Rules that cannot be read serve no request, and stay as they are.
func PrivateRules(stored string) string {
	var r Rules
	if json.Unmarshal([]byte(stored), &r) != nil || len(r.Public) == 0 {
		return stored
	}
	if r.PublicACL = false; r.allowsPublicObjects() {
		r.Block.BlockACLs = true
	}
	if len(r.policyGrants()) > 0 {
		r.Policy = ""
	}
	r.setPolicy(r.Policy, nil)
	text, _ := json.Marshal(r) // They have just been decoded.
	return strings.TrimPrefix(string(text), "{}")
}
