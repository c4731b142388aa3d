package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/pki"
)

// BackupCluster implements api.Backend. The authority is part of it, so a server
// without it passes the call on.
func (b *backend) BackupCluster(ctx context.Context, w io.Writer) error {
	ca := b.s.home.authority()
	if ca == nil {
		_, err := viaController(ctx, b, &atollv1.BackupClusterRequest{}, func(c *api.Client) method[atollv1.BackupClusterRequest, atollv1.BackupClusterResponse] {
			return func(ctx context.Context, r *connect.Request[atollv1.BackupClusterRequest]) (*connect.Response[atollv1.BackupClusterResponse], error) {
				in, err := c.Members.BackupCluster(ctx, r)
				if err != nil {
					return nil, err
				}
				defer in.Close()
				for in.Receive() {
					if _, err := w.Write(in.Msg().Data); err != nil {
						return nil, err
					}
				}
				return connect.NewResponse(in.Msg()), in.Err()
			}
		})
		return err
	}
	k, err := b.s.cat.Backup(ctx)
	if err != nil {
		return err
	}
	key, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	k.CA, k.CAKey = string(ca.CertPEM()), string(key)
	b.s.note(ctx, catalog.Event{Kind: "security", Text: "metadata backed up, with the key of the authority"})
	return k.Encode(w)
}

// Restore makes the data directory of a controller from a backup of the metadata:
// its catalog holds what the backup says, and says that nobody has compared it yet
// with what the nodes hold (compare.go). ErrExist when the directory is in use.
func Restore(ctx context.Context, cfg *Config, o Options, backup io.Reader) (text string, err error) {
	k, err := catalog.ReadBackup(backup)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(cfg.Data, memberFile)); err == nil {
		return "", api.WithHint(fmt.Errorf("data directory %s holds a server's data: %w", cfg.Data, atoll.ErrExist), "name a new directory; the old one stays as it is")
	}
	o.offline = true
	s := newServer(cfg, o)
	defer func() { err = errors.Join(err, s.Stop()) }()
	if s.home, err = restoredHome(cfg, k); err != nil {
		return "", err
	}
	s.onStop(s.home.close)
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	kv, err := s.reachCatalog(ctx)
	if err != nil {
		return "", err
	}
	if err := catalog.Load(ctx, kv, k); err != nil {
		return "", err
	}
	// The record comes last, so that a restore that was cut short is begun again.
	if err := s.home.save(); err != nil {
		return "", err
	}
	return fmt.Sprintf("cluster %v as of %s, %d records; start it with: atoll server --data %s", k.Cluster, k.Taken.Local().Format(time.DateTime), len(k.Keys), cfg.Data), nil
}

// Refill fills an external etcd, which is empty, with a backup of the metadata. The
// servers of the cluster keep their directories and start as they are afterwards; they
// compare the catalog with what the nodes hold as after Restore.
func Refill(ctx context.Context, endpoints []string, log *slog.Logger, backup io.Reader) (text string, err error) {
	k, err := catalog.ReadBackup(backup)
	if err != nil {
		return "", err
	}
	kv, err := catalog.DialEtcd(endpoints, nil, log)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, kv.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	if err := catalog.Load(ctx, kv, k); err != nil {
		return "", err
	}
	return fmt.Sprintf("cluster %v as of %s, %d records; start its servers now", k.Cluster, k.Taken.Local().Format(time.DateTime), len(k.Keys)), nil
}

// loadTime bounds how long the catalog takes to be filled.
const loadTime = time.Hour

// restoredHome is the directory of a new controller of the backup's cluster.
func restoredHome(cfg *Config, k *catalog.Backup) (*home, error) {
	ca, err := pki.ParseCA([]byte(k.CA), []byte(k.CAKey))
	if err != nil {
		return nil, fmt.Errorf("authority of the backup: %w", err)
	}
	if ca.Cluster() != k.Cluster {
		return nil, fmt.Errorf("the backup is of cluster %v, its authority of %v: %w", k.Cluster, ca.Cluster(), atoll.ErrIdentity)
	}
	h, err := lockHome(cfg)
	if err != nil {
		return nil, err
	}
	// What an earlier restore left that did not get to its end.
	err = errors.Join(os.RemoveAll(h.path(etcdDir)), os.RemoveAll(h.path(caDir)), os.RemoveAll(h.path(keysDir)))
	if err == nil {
		err = h.become(ca, newMemberID(), cfg.Roles, cfg.names())
	}
	if err == nil {
		err = h.makeRun()
	}
	if err != nil {
		return nil, errors.Join(err, h.close())
	}
	return h, nil
}
