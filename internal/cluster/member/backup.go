package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// WriteBackup writes the metadata to w. The backup includes the CA, so a server without the CA forwards the
// call.
func (s *Membership) WriteBackup(ctx context.Context, w io.Writer) error {
	ca := s.home.Authority()
	if ca == nil {
		_, err := viaController(ctx, s, &atollv1.BackupClusterRequest{}, func(c *api.Client) Method[atollv1.BackupClusterRequest, atollv1.BackupClusterResponse] {
			return func(ctx context.Context, r *atollv1.BackupClusterRequest) (*atollv1.BackupClusterResponse, error) {
				return nil, copyBackup(w, api.Messages(c.Members.BackupCluster(ctx, r)))
			}
		})
		return err
	}
	k, err := s.cat.Backup(ctx)
	if err != nil {
		return err
	}
	key, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	k.CA, k.CAKey = string(ca.CertPEM()), string(key)
	s.note(ctx, catalog.Event{Kind: "security", Text: "metadata backed up, including the CA's key"})
	return k.Encode(w)
}

// copyBackup writes a controller's backup to w. Once it has begun, its error is not Unreached, since another
// controller would append a second backup to the part of the first.
func copyBackup(w io.Writer, pieces iter.Seq2[*atollv1.BackupClusterResponse, error]) error {
	begun := false
	for piece, err := range pieces {
		if err == nil {
			begun = true
			_, err = w.Write(piece.Data)
		}
		if begun && Unreached(err) {
			return fmt.Errorf("the controller's backup ends early: %v: %w", err, atoll.ErrUnavailable)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// RestoredDataDir creates the data directory of a new controller of the backup's cluster.
func RestoredDataDir(cfg *Config, k *catalog.Backup) (*Home, error) {
	if k.CAKey == "" {
		return nil, api.WithHint(fmt.Errorf("this is an automatic backup, which lacks the CA's key: %w", atoll.ErrInvalid), `"atoll cluster recover" uses it on a surviving server`)
	}
	ca, err := pki.ParseCA([]byte(k.CA), []byte(k.CAKey))
	if err != nil {
		return nil, fmt.Errorf("CA in the backup: %w", err)
	}
	if ca.Cluster() != k.Cluster {
		return nil, fmt.Errorf("the backup is of cluster %v, its CA of cluster %v: %w", k.Cluster, ca.Cluster(), atoll.ErrIdentity)
	}
	h, err := lockHome(cfg)
	if err != nil {
		return nil, err
	}
	// An interrupted restore may have left these directories.
	err = errors.Join(os.RemoveAll(h.Path(EtcdDir)), os.RemoveAll(h.Path(caDir)), os.RemoveAll(h.Path(KeysDir)))
	if err == nil {
		err = h.become(ca, newMemberID(), cfg.Roles, cfg.names())
	}
	if err == nil {
		err = h.makeRun()
	}
	if err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}
