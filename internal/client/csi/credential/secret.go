package credential

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// AccountDir is where Kubernetes puts a pod's token, namespace and CA.
const AccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// maxReply is above the largest Secret, 1 MiB, in base64.
const maxReply = 4 << 20

// Secret is one Secret in this pod's namespace. Two requests do not justify Kubernetes'
// client library, which would double the size of the binary.
type Secret struct {
	url, name, tokenFile string
	client               *http.Client
}

type secretObject struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Data map[string][]byte `json:"data"`
}

// OpenSecret prepares requests to the API server at addr, as the service account in accountDir.
func OpenSecret(addr, accountDir, name string) (*Secret, error) {
	namespace, err := os.ReadFile(filepath.Join(accountDir, "namespace"))
	if err != nil {
		return nil, fmt.Errorf("read the pod's service account: %w", err)
	}
	ca, err := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	if err != nil {
		return nil, fmt.Errorf("read the pod's service account: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("%s/ca.crt holds no certificate: %w", accountDir, atoll.ErrInvalid)
	}
	return &Secret{
		url:       fmt.Sprintf("https://%s/api/v1/namespaces/%s/secrets/%s", addr, strings.TrimSpace(string(namespace)), url.PathEscape(name)),
		name:      name,
		tokenFile: filepath.Join(accountDir, "token"),
		client:    &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}},
	}, nil
}

func (s *Secret) get(ctx context.Context) (secretObject, error) {
	return s.request(ctx, http.MethodGet, nil)
}

// set changes one key, unless the Secret has changed since it was read as old.
func (s *Secret) set(ctx context.Context, old secretObject, key, value string) (secretObject, error) {
	patch, err := json.Marshal(secretObject{Metadata: old.Metadata, Data: map[string][]byte{key: []byte(value)}})
	if err != nil {
		return secretObject{}, err
	}
	return s.request(ctx, http.MethodPatch, patch)
}

func (s *Secret) request(ctx context.Context, method string, body []byte) (object secretObject, err error) {
	token, err := os.ReadFile(s.tokenFile) // kubelet rotates the token.
	if err != nil {
		return object, fmt.Errorf("read the pod's service account: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, s.url, bytes.NewReader(body))
	if err != nil {
		return object, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := s.client.Do(req)
	if err != nil {
		return object, err
	}
	defer resp.Body.Close()
	reply := json.NewDecoder(io.LimitReader(resp.Body, maxReply))
	if resp.StatusCode != http.StatusOK {
		var status struct{ Message string }
		_ = reply.Decode(&status) // The HTTP status suffices if this fails.
		return object, fmt.Errorf("%s Secret %s: %s: %s", strings.ToLower(method), s.name, resp.Status, status.Message)
	}
	if err := reply.Decode(&object); err != nil {
		return object, fmt.Errorf("read Secret %s: %w", s.name, err)
	}
	return object, nil
}
