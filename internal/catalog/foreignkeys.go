package catalog

import (
	"context"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

const (
	minAccessKeyID  = 3
	minAccessSecret = 8
	maxAccessText   = 128
	// keyIDCharacters lacks those that separate the parts of a signature.
	keyIDCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.@+"
)

func validAccessKeyID(id string) bool {
	return len(id) >= minAccessKeyID && len(id) <= maxAccessText && strings.Trim(id, keyIDCharacters) == ""
}

// checkCredentials quotes neither argument in its errors, since they may have been swapped.
func checkCredentials(id, secret string) error {
	if !validAccessKeyID(id) {
		return fmt.Errorf("want an ID of %d to %d ASCII letters, digits and characters of \"-_.@+\": %w", minAccessKeyID, maxAccessText, atoll.ErrInvalid)
	}
	printable := utf8.ValidString(secret) && !strings.ContainsFunc(secret, unicode.IsControl)
	if len(secret) < minAccessSecret || len(secret) > maxAccessText || !printable {
		return fmt.Errorf("want a secret of %d to %d bytes of UTF-8 without control characters: %w", minAccessSecret, maxAccessText, atoll.ErrInvalid)
	}
	return nil
}

// AddForeignKey is CreateAccessKey for a key that has its ID and secret already. It returns ErrExist if the ID is taken.
func (c *AccessKeyRecords) AddForeignKey(ctx context.Context, k AccessKey, secret string, ring *crypt.Keyring) (AccessKey, error) {
	k.Stored, k.Key, k.Rev, k.Created = []byte(secret), nil, 0, now()
	if err := c.addForeignKey(ctx, k, ring); err != nil {
		return AccessKey{}, fmt.Errorf("import an access key for user %q: %w", k.User, err)
	}
	k.Stored = nil
	return k, nil
}

func (c *AccessKeyRecords) addForeignKey(ctx context.Context, k AccessKey, ring *crypt.Keyring) error {
	ctx, done := bound(ctx)
	defer done()
	if err := checkCredentials(k.ID, string(k.Stored)); err != nil {
		return err
	}
	if err := c.admitAccessKey(ctx, k.User); err != nil {
		return err
	}
	return retryRaces(func() error {
		got, err := c.read(ctx, accessKeyPrefix+k.ID)
		if err != nil {
			return err
		}
		if got[0].Mod != 0 {
			return fmt.Errorf("the ID %s: %w", k.ID, atoll.ErrExist)
		}
		return c.putAccessKey(ctx, k, ring)
	})
}
