package objstore

import (
	"sync/atomic"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// renewable is a credentials.Provider of the credentials that were loaded last.
type renewable struct {
	current, retrieved atomic.Pointer[Credentials]
	reload             func() (Credentials, error)
}

func newRenewable(c Config) *renewable {
	r := &renewable{reload: c.Reload}
	r.current.Store(&c.Credentials)
	return r
}

// renew loads the credentials again, and reports whether they differ from those that were refused.
func (r *renewable) renew(refused Credentials) bool {
	if r.reload == nil {
		return false
	}
	// A file that is being rewritten may not parse. The store's refusal is then the better error.
	if c, err := r.reload(); err == nil {
		r.current.Store(&c)
	}
	return *r.current.Load() != refused
}

func (r *renewable) IsExpired() bool { return r.retrieved.Load() != r.current.Load() }

func (r *renewable) Retrieve() (credentials.Value, error) {
	c := r.current.Load()
	r.retrieved.Store(c)
	return credentials.Value{AccessKeyID: c.AccessKey, SecretAccessKey: c.SecretKey, SessionToken: c.SessionToken, SignerType: credentials.SignatureV4}, nil
}

func (r *renewable) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return r.Retrieve()
}
