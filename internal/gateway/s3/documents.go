package s3

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The control API reads and writes a bucket's policy, lifecycle and CORS rules by running S3's own operations, so
// both ways accept the same documents. Its caller has been authorized already.

// Part names one of a bucket's documents, as the subresource of its operations does.
type Part string

// These are the parts that Document and SetDocument take.
const (
	PolicyPart    Part = "policy"
	LifecyclePart Part = "lifecycle"
	CORSPart      Part = "cors"
)

// Document returns what a GET of a part answers, or "" if the bucket has none. The revision is for SetDocument.
func (g *Gateway) Document(ctx context.Context, b Bucket, part Part) (text, revision string, err error) {
	text, err = g.runOnRecord(ctx, b, http.MethodGet, part, "")
	if e, ok := errors.AsType[*apiError](err); ok && e.status == http.StatusNotFound {
		err = nil
	}
	return text, fmt.Sprintf("%.16x", sha256.Sum256([]byte(b.ID.String()+text))), withKind(err)
}

// SetDocument replaces a part, or deletes it if text is empty. It returns ErrConflict unless the part still has the revision.
func (g *Gateway) SetDocument(ctx context.Context, b Bucket, part Part, text, revision string) error {
	method := http.MethodPut
	if text == "" {
		method = http.MethodDelete
	}
	conditional := *g
	conditional.Backend = ifUnchanged{g.Backend, func(change func(*Rules) error) error {
		return g.Backend.Configure(ctx, b, func(current *Rules) error { // Unlike the operation's context, ctx names the caller.
			now := b
			now.Rules = current
			_, found, err := g.Document(ctx, now, part)
			if err != nil {
				return err
			}
			if found != revision {
				return fmt.Errorf("the %s of bucket %q has changed since it was read: %w", part, b.Name, atoll.ErrConflict)
			}
			return change(current)
		})
	}}
	_, err := conditional.runOnRecord(ctx, b, method, part, text)
	return withKind(err)
}

// ifUnchanged is a Backend that leaves every change of rules to a function.
type ifUnchanged struct {
	Backend
	configure func(change func(*Rules) error) error
}

// Configure implements Backend.
func (b ifUnchanged) Configure(_ context.Context, _ Bucket, change func(*Rules) error) error {
	return b.configure(change)
}

// runOnRecord runs an operation that needs none of a bucket's files, and returns the body of its answer.
func (g *Gateway) runOnRecord(ctx context.Context, b Bucket, method string, part Part, body string) (string, error) {
	if part != PolicyPart && part != LifecyclePart && part != CORSPart {
		return "", fmt.Errorf("part %.40q of a bucket's rules: want policy, lifecycle or cors: %w", part, atoll.ErrInvalid)
	}
	r, err := http.NewRequestWithContext(ctx, method, "/", strings.NewReader(body))
	if err != nil {
		return "", err
	}
	answer := &bufferedAnswer{header: http.Header{}}
	q := g.newRequest(answer, r, false)
	defer q.claim.Release()
	q.bucket, q.bucketName, q.op = b, b.Name, operationFor(route{method: method, sub: string(part)})
	err = q.op.do(q)
	return answer.String(), err
}

// bufferedAnswer is an http.ResponseWriter without a client.
type bufferedAnswer struct {
	strings.Builder
	header http.Header
}

// Header implements http.ResponseWriter.
func (a *bufferedAnswer) Header() http.Header { return a.header }

// WriteHeader implements http.ResponseWriter.
func (*bufferedAnswer) WriteHeader(int) {}

// withKind turns an operation's refusal into an error of package atoll's kinds.
func withKind(err error) error {
	e, ok := errors.AsType[*apiError](err)
	if !ok {
		return err
	}
	kind := atoll.ErrInvalid
	switch e.status {
	case http.StatusForbidden:
		kind = atoll.ErrDenied
	case http.StatusNotFound:
		kind = atoll.ErrNotExist
	}
	return fmt.Errorf("%s: %w", strings.TrimSuffix(e.message, "."), kind)
}

// Access is something that anyone may do in a bucket: read the objects with a prefix, or list them.
type Access struct {
	Prefix string
	Exact  bool // Only this very key, or this very prefix of a listing, is meant.
	List   bool
	ACL    bool // The bucket's ACL allows it, not the policy.
}

// Exposure describes who can read a bucket without a key.
type Exposure struct {
	Public []Access
	// PublicObjects says that the ACL public-read can make single objects public.
	PublicObjects bool
	// These say that a public access block keeps the policy from counting, and that it refuses new public policies.
	PolicyIgnored, PolicyBlocked bool
}

// Exposure sums up the policy, the ACL and the public access block.
func (r *Rules) Exposure() Exposure {
	e := Exposure{PublicObjects: r.allowsPublicObjects(), PolicyIgnored: r.block().IgnorePolicy, PolicyBlocked: r.block().BlockPolicy}
	for _, g := range r.Public {
		if !g.ACL || g.List { // The other grant of ACLs stands for PublicObjects.
			e.Public = append(e.Public, Access(g))
		}
	}
	return e
}
