package objstore

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/textfile"
)

const hidden = "(hidden)"

// Credentials are the keys of an S3 account. They print, and marshal, as a placeholder.
type Credentials struct{ AccessKey, SecretKey, SessionToken string }

// Format implements fmt.Formatter.
func (Credentials) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, hidden) }

// MarshalText implements encoding.TextMarshaler.
func (Credentials) MarshalText() ([]byte, error) { return []byte(hidden), nil }

// ParseCredentials reads lines such as AWS_ACCESS_KEY_ID=…, as in a shell's or systemd's
// environment file, or an AWS credentials file. Of several profiles it takes "default".
func ParseCredentials(text string) (Credentials, error) {
	text, err := textfile.Decode([]byte(text))
	if err != nil {
		return Credentials{}, fmt.Errorf("read credentials: %w", err)
	}
	profiles := map[string]map[string]string{}
	profile := "default"
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if name, _, ok := strings.Cut(line[1:], "]"); ok && line[0] == '[' {
			profile = strings.TrimSpace(name)
			continue
		}
		key, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		if !ok {
			return Credentials{}, fmt.Errorf("line %d of the credentials is not NAME=VALUE: %w", i+1, atoll.ErrInvalid)
		}
		if profiles[profile] == nil {
			profiles[profile] = map[string]string{}
		}
		profiles[profile][strings.ToUpper(strings.TrimSpace(key))] = textfile.Value(value)
	}
	values := profiles["default"]
	if len(profiles) == 1 {
		values = slices.Collect(maps.Values(profiles))[0]
	} else if len(profiles) > 1 && values == nil {
		return Credentials{}, fmt.Errorf("the credentials have several profiles, and none is named default: %w", atoll.ErrInvalid)
	}
	return CredentialsFromEnv(func(key string) string { return values[key] })
}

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
