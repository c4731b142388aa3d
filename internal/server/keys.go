package server

import (
	"cmp"
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
)

// checkKeyPlace refuses a key file among the server's data.
func (c *Config) checkKeyPlace() error { return c.Key.CheckOutside(append(c.disks(), c.Data)...) }

// checkKeyFile checks the key file's location and reads it. A key command is not run: it may have effects.
func (c *Config) checkKeyFile() error {
	err := c.checkKeyPlace()
	if err == nil && c.Key.File != "" {
		_, err = c.Key.Read(context.Background())
	}
	return err
}

// readKeys gets the cluster keys, before the start has changed anything.
func (s *Server) readKeys(ctx, _ context.Context) error {
	if s.cfg.Key.IsZero() {
		return nil
	}
	if err := s.cfg.checkKeyPlace(); err != nil {
		return err
	}
	keys, err := s.cfg.Key.Read(ctx)
	if err != nil {
		return err
	}
	s.keys = crypt.NewKeyring(keys...)
	s.keys.Observe = s.opts.Machine.ObserveCipher
	return nil
}

// checkKeys stops a server that could become the primary of media which it cannot read, before
// it has opened a disk or announced itself.
func (s *Server) checkKeys(ctx, _ context.Context) error {
	if err := s.cfg.checkKeyPlace(); err != nil { // The disks that were added are known now.
		return err
	}
	if !catalog.NeedsKeys(s.membership.Roles()) {
		return nil
	}
	e, err := s.cat.Encryption(ctx)
	if err != nil {
		return err
	}
	if err := s.keys.Require(e.Needed()...); err != nil {
		return api.WithHint(fmt.Errorf("the cluster is encrypted: %w", err),
			"nothing is damaged; start the server with the same --key-file or --key-command as the others")
	}
	return nil
}

// catchUpKeys reads the keys again if they were rotated while this server had no session.
// It fails only if the catalog does not answer.
func (s *Server) catchUpKeys(ctx context.Context) error {
	if s.keys == nil || !catalog.NeedsKeys(s.membership.Roles()) {
		return nil
	}
	e, err := s.cat.Encryption(ctx)
	if err != nil || s.keys.Require(e.Needed()...) == nil {
		return err
	}
	_, err = s.control.Keys.ReloadKeys(ctx, nil)
	if missing := s.keys.Require(e.Needed()...); missing != nil {
		s.log.Error("the cluster key was rotated meanwhile; restart this server with the new key", "err", cmp.Or(err, missing))
		return nil
	}
	return err
}

// enableEncryption turns encryption on if this server is the last to get the key.
func (s *Server) enableEncryption(ctx, _ context.Context) error {
	if s.keys == nil {
		return nil
	}
	if _, err := s.cat.EnableEncryption(ctx, s.keys.IDs()[0]); err != nil {
		s.log.Warn("encryption is not on yet; this server creates no media until then", "err", err)
	}
	return nil
}
