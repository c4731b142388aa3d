// Package objstore reaches object stores: S3 or a directory.
package objstore

import "github.com/atollstore/atoll/internal/atoll"

// Credentials are the keys of an S3 account. They print as a placeholder.
type Credentials struct{ AccessKey, SecretKey, SessionToken string }

// ParseCredentials reads AWS_ACCESS_KEY_ID=… lines, or an AWS credentials file.
func ParseCredentials(text string) (Credentials, error) { return Credentials{}, atoll.ErrUnsupported }

// CredentialsFromEnv takes AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN from getenv.
func CredentialsFromEnv(getenv func(string) string) (Credentials, error) {
	return Credentials{}, atoll.ErrUnsupported
}

// IsDirectory reports whether an address names a directory.
func IsDirectory(address string) bool { return false }

// Open checks the configuration and returns the store, without contacting it.
func Open(c Config) (Store, error) { return nil, atoll.ErrUnsupported }
