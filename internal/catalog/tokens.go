package catalog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
)

// AddToken records a join token, of which the cluster knows no secret, and forgets
// those that have expired.
func (c *TrustRecords) AddToken(ctx context.Context, rec pki.TokenRecord) error {
	ctx, done := bound(ctx)
	defer done()
	old, err := c.Tokens(ctx)
	if err != nil {
		return fmt.Errorf("record join token %s: %w", rec.ID, err)
	}
	valid := 0
	for _, o := range old {
		if !o.Expires.Before(rec.Created) {
			valid++
		} else if c.clock.Read().Deadline(o.Created, o.Expires).Before(rec.Created) {
			if err := c.DropToken(ctx, o.ID); err != nil {
				return err
			}
		}
	}
	if valid >= maxTokens {
		return fmt.Errorf("record join token %s: %d are unused; revoke some or let them expire: %w", rec.ID, valid, atoll.ErrTooLarge)
	}
	if _, err = c.putAt(ctx, tokenKey(rec.ID), 0, rec); err == errRaced {
		err = atoll.ErrExist
	}
	return wrapf(err, "record join token %s", rec.ID)
}

// Tokens lists the join tokens that were not used, also expired ones.
func (c *TrustRecords) Tokens(ctx context.Context) ([]pki.TokenRecord, error) {
	ctx, done := bound(ctx)
	defer done()
	tokens, err := c.readAll(ctx, Scan{Prefix: tokenPrefix}, decodeAs[pki.TokenRecord])
	return tokens, wrapf(err, "list join tokens")
}

// DropToken forgets a join token. One that is not there is no error.
func (c *TrustRecords) DropToken(ctx context.Context, id string) error {
	if err := checkToken(id); err != nil {
		return err
	}
	if _, err := c.deleteLatest(ctx, tokenKey(id)); err != nil {
		return fmt.Errorf("drop join token %s: %w", id, err)
	}
	return nil
}

// UseToken checks what a joiner presents and uses the token up: of any number of
// joiners with one token, at any number of servers, one gets nil. ErrDenied for the
// others, and for a token that is unknown or has expired.
func (c *TrustRecords) UseToken(ctx context.Context, t pki.Token, now time.Time) (pki.TokenRecord, error) {
	var rec pki.TokenRecord
	if err := checkToken(t.ID); err != nil {
		return rec, err
	}
	ctx, done := bound(ctx)
	defer done()
	key := tokenKey(t.ID)
	got, err := c.read(ctx, key)
	if err != nil {
		return rec, fmt.Errorf("use join token %s: %w", t.ID, err)
	}
	unknown := fmt.Errorf("join token %s is not known, or was used: %w", t.ID, atoll.ErrDenied)
	if got[0].Mod == 0 {
		return rec, unknown
	}
	if err := decode(got[0], &rec); err != nil {
		return rec, err
	}
	if err := rec.Verify(t.ID, t.Secret, now); err != nil {
		return rec, err
	}
	// The transaction puts a mark in the place of the record before that goes, so that
	// a lost answer can be told from another joiner's success.
	res, err := c.putAt(ctx, key, got[0].Mod, pki.TokenRecord{ID: t.ID, Expires: rec.Created})
	if err == errRaced {
		return rec, unknown
	}
	if err != nil {
		return rec, fmt.Errorf("use join token %s: %w", t.ID, err)
	}
	err = c.deleteAt(ctx, key, res.Rev)
	if err != nil {
		c.log.WarnContext(ctx, "used join token not removed; it cannot be used again", "token", t.ID, "err", err)
	}
	return rec, nil
}

func checkToken(id string) error {
	if id == "" || len(id) > 64 || strings.ContainsAny(id, "/\x00") {
		return fmt.Errorf("join token %q: %w", id, atoll.ErrInvalid)
	}
	return nil
}
