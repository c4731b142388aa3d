package gateways_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// s3Driver uses the objects of a bucket.
type s3Driver struct{}

func (s3Driver) traits() traits {
	return traits{kind: "fs", bucket: true, follows: true, address: func(s *server) string { return s.s3 }}
}

func (c *cluster) enableS3(t *testing.T, names ...string) {
	for _, name := range names {
		must(t, c.store.root.Names.SetProperties, &atollv1.SetPropertiesRequest{Path: name, Properties: map[string]string{api.BucketProperty: api.BucketOn}})
	}
}

// s3Request builds a request with the user's signature, if there is a user.
func (at target) s3Request(ctx context.Context, method, path, body string, header ...string) (*http.Request, error) {
	key := at.user.accessKey
	at.server, at.user = &server{api: at.s3}, user{}
	r, err := at.newRequest(ctx, method, "/"+path, body, header...)
	if err != nil || key == nil {
		return r, err
	}
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	return signer.SignV4(*r, key.Key.Id, key.Secret, "", "us-east-1"), nil
}

func (at target) s3Call(ctx context.Context, method, path, body string, header ...string) (string, error) {
	r, err := at.s3Request(ctx, method, path, body, header...)
	if err != nil {
		return "", err
	}
	return outcome(send(r))
}

func (s3Driver) dial(_ context.Context, at target) (client, error) { return s3Client{at}, nil }

type s3Client struct{ target }

func (c s3Client) put(ctx context.Context, value string) error {
	_, err := c.s3Call(ctx, http.MethodPut, c.medium+"/"+valueFile, value)
	return err
}

func (c s3Client) get(ctx context.Context) (string, error) {
	return c.s3Call(ctx, http.MethodGet, c.medium+"/"+valueFile, "")
}

func (s3Client) close() {}

// operations returns each method with each subresource that the gateway implements, on the bucket and its version.
func (s3Driver) operations(_ *testing.T, at target) (all []operation) {
	add := func(public bool, method, path string, header ...string) {
		all = append(all, operation{fmt.Sprint(method, " ", path, header), public, func(ctx context.Context) (string, error) {
			return at.s3Call(ctx, method, path, "", header...)
		}})
	}
	const object, part = "/" + valueFile, "?uploadId=1&partNumber=1"
	for _, bucket := range []string{at.medium, at.medium + api.BucketVersionSeparator + "1"} {
		for path, methods := range map[string]string{
			"": "GET HEAD DELETE", "?versions": "GET", "?uploads": "GET", "?location": "GET", "?versioning": "GET PUT", "?delete": "POST",
			"?cors": "GET PUT DELETE", "?policy": "GET PUT DELETE", "?lifecycle": "GET PUT DELETE", "?tagging": "GET PUT DELETE",
			"?acl": "GET PUT", "?publicAccessBlock": "GET PUT DELETE", "?policyStatus": "GET", object + "?acl": "GET PUT",
			object: "GET HEAD PUT DELETE", object + "?tagging": "GET PUT DELETE", object + "?attributes": "GET",
			object + "?uploads": "POST", object + "?uploadId=1": "GET POST DELETE", object + part: "PUT",
			"?object-lock": "GET PUT", object + "?retention": "GET PUT", object + "?legal-hold": "GET PUT", object + "?versionId=null": "GET HEAD DELETE",
		} {
			for _, method := range strings.Fields(methods) {
				add(false, method, bucket+path)
			}
		}
		add(false, http.MethodPut, bucket+object, "X-Amz-Copy-Source", at.own+object)
		add(false, http.MethodPut, at.own+object, "X-Amz-Copy-Source", bucket+object)
		add(false, http.MethodPut, at.own+object+part, "X-Amz-Copy-Source", bucket+object)
	}
	add(true, http.MethodGet, "")
	return all
}

// oversize sends a document that is longer than its limit, and small enough to be sent whole.
func (s3Driver) oversize(ctx context.Context, at target) error {
	reply, err := at.s3Call(ctx, http.MethodPut, at.medium+"/"+valueFile+"?tagging", strings.Repeat("x", 40<<10))
	if strings.Contains(reply, "MaxMessageLengthExceeded") {
		return nil
	}
	return fmt.Errorf("reply %q, error %v", reply, err)
}

func (s3Driver) hold(ctx context.Context, at target) (net.Conn, error) {
	r, err := at.s3Request(ctx, http.MethodGet, at.medium+"/"+valueFile, "")
	if err != nil {
		return nil, err
	}
	return at.holdAfter(r, http.StatusOK)
}
