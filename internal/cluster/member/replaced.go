package member

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A controller is replaced when a quorum no longer lists its etcd member: the member was
// removed while it was away, or the catalog was restored elsewhere. Its server continues
// without the role.

const (
	replacedMessage = "this server is no longer a controller: it was replaced, or the catalog was restored elsewhere"
	replacedEvery   = 2 * time.Second
)

var errReplaced = errors.New("this controller was replaced")

// stepDown makes a running controller that was replaced a client of the controller at addr.
func (s *Membership) stepDown(running context.Context, etcd *kv.EtcdServer, addr string) error {
	ctx, cancel := context.WithTimeout(running, atoll.RequestTimeout)
	defer cancel()
	if err := s.beginChange(ctx); err != nil {
		return err
	}
	defer s.endChange()
	if s.etcdAccess.member() != etcd {
		return nil
	}
	proxies, client, err := s.dialTunnels([]string{addr})
	if err != nil {
		return err
	}
	// The record changes before Learn can see the new catalog, and the roles before a new
	// session can be opened in it.
	if err := s.home.noteLeft([]string{addr}); err != nil {
		return errors.Join(err, closeTunnels(proxies, client))
	}
	s.log.Warn(replacedMessage, "controller", addr)
	etcd.Retire()
	s.members.SetEtcd("")
	s.etcdAccess.set(nil, proxies, client)
	s.etcdAccess.way.Use(client)
	if err = s.session().SetRoles(ctx, s.Roles()); errors.Is(err, atoll.ErrFenced) {
		err = nil
	}
	err = errors.Join(err, etcd.Close())
	s.keepOldCatalog(running)
	return errors.Join(err, s.home.dropControllerFiles())
}

// keepOldCatalog saves the catalog of a replaced controller, because it may be newer than the
// backup that was restored elsewhere.
func (s *Membership) keepOldCatalog(ctx context.Context) {
	if _, err := s.home.backUpEtcd(ctx); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		kept := s.home.Path(fmt.Sprint(EtcdDir, ".replaced-", time.Now().Unix()))
		err = errors.Join(err, os.Rename(s.home.Path(EtcdDir), kept))
		s.log.Warn("former catalog not saved as a backup; keeping its directory", "path", kept, "err", err)
	}
}
