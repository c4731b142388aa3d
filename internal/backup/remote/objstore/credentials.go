package objstore

import (
	"fmt"
	"io"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const hidden = "(hidden)"

// Credentials are the keys of an S3 account. They print, and marshal, as a placeholder.
type Credentials struct{ AccessKey, SecretKey, SessionToken string }

// Format implements fmt.Formatter.
func (Credentials) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, hidden) }

// MarshalText implements encoding.TextMarshaler.
func (Credentials) MarshalText() ([]byte, error) { return []byte(hidden), nil }

// CredentialsFromEnv takes AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN from getenv.
func CredentialsFromEnv(getenv func(string) string) (Credentials, error) {
	c := Credentials{
		AccessKey:    strings.TrimSpace(getenv("AWS_ACCESS_KEY_ID")),
		SecretKey:    strings.TrimSpace(getenv("AWS_SECRET_ACCESS_KEY")),
		SessionToken: strings.TrimSpace(getenv("AWS_SESSION_TOKEN")),
	}
	if err := c.check(); err != nil {
		return Credentials{}, err
	}
	return c, nil
}

func (c Credentials) check() error {
	if c.AccessKey == "" || c.SecretKey == "" {
		return fmt.Errorf("S3 needs credentials, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: %w", atoll.ErrInvalid)
	}
	if strings.ContainsFunc(c.AccessKey+c.SessionToken, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("the access key or session token has a space or a character that is not ASCII: %w", atoll.ErrInvalid)
	}
	return nil
}

// redact removes the credentials from a server's message, which may repeat them.
func (c Credentials) redact(message string) string {
	for _, secret := range []string{c.SessionToken, c.SecretKey, c.AccessKey} {
		if secret != "" {
			message = strings.ReplaceAll(message, secret, hidden)
		}
	}
	return message
}
