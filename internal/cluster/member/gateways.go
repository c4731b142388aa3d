package member

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A server with neither nodes nor an etcd member leaves no trace when its session ends. So it keeps
// a record without a lease from its start to its clean stop.

const (
	// gatewayPrefix is followed by a server's id. It lies outside the catalog's keys, because a
	// restored backup must not bring back a gateway that has stopped since.
	gatewayPrefix = "/atoll/gateways/1/"
	// maxGateways bounds the records that are read.
	maxGateways = 4096
	// gatewayTimeout bounds a change of the record, with its retries.
	gatewayTimeout = 3 * time.Second
)

type gatewayRecord struct {
	Host string `json:"host"`
	API  string `json:"api"`
}

// KeepGatewayRecord keeps this server's record while it is only a gateway, and removes the record
// when ctx ends.
func (s *Membership) KeepGatewayRecord(ctx context.Context) {
	var synced *catalog.Session // A new session may belong to a recovered etcd, which lacks the record.
	wanted := false
	for more := true; more; more = retry.Sleep(ctx, time.Second) == nil {
		session, want := s.session(), s.onlyGateway()
		if !session.Valid() || session == synced && want == wanted {
			continue
		}
		synced, wanted = session, want
		write := ctx
		if want { // A cancelled write could take effect after the removal.
			write = context.WithoutCancel(ctx)
		}
		if err := s.setGatewayRecord(write, want); err != nil {
			synced = nil
			s.log.Debug("gateway not recorded; retrying", "err", err)
		}
	}
	if !wanted && !s.onlyGateway() {
		return
	}
	if err := s.setGatewayRecord(context.WithoutCancel(ctx), false); err != nil {
		s.log.Warn("stop not recorded; status lists this gateway as down until it starts again", "err", err)
	}
}

func (s *Membership) onlyGateway() bool {
	for _, n := range s.cat.State().Nodes {
		if n.Member == s.home.ID() && n.State != catalog.NodeRemoved {
			return false
		}
	}
	hasEtcdMember := len(s.cfg.Etcd) == 0 && s.Controls()
	return s.cfg.has("gateway") && !hasEtcdMember
}

func (s *Membership) setGatewayRecord(ctx context.Context, present bool) (err error) {
	ctx, cancel := context.WithTimeout(ctx, gatewayTimeout)
	defer cancel()
	op := kv.Op{Key: gatewayPrefix + s.home.ID(), Delete: !present}
	if self := s.session().Process(); present {
		if op.Value, err = json.Marshal(gatewayRecord{self.Host, self.API}); err != nil {
			return err
		}
	}
	for {
		_, err := s.catalogStore().Txn(ctx, kv.Txn{Then: []kv.Op{op}})
		if err == nil || retry.Sleep(ctx, gatewayTimeout/10) != nil {
			return err
		}
	}
}

// catalogStore returns etcd as the catalog reaches it, also during a fallback.
func (s *Membership) catalogStore() kv.KV {
	if s.cfg.Store != nil {
		return s.cfg.Store
	}
	if s.etcdAccess.route != nil {
		return s.etcdAccess.route
	}
	return s.etcdAccess.store()
}

// MissingGateways returns a problem for each gateway that has no session and has not stopped
// cleanly. It deletes the records of those that were revoked or replaced.
func (s *Membership) MissingGateways(ctx context.Context) (problems []catalog.Problem, err error) {
	before := s.cat.State()
	records, _, err := s.catalogStore().Range(ctx, gatewayPrefix, "", maxGateways)
	if err != nil {
		return nil, err
	}
	st, up, served := s.cat.State(), map[string]bool{}, map[gatewayRecord]bool{}
	for _, state := range []*catalog.State{before, st} { // A gateway may start or stop during the read.
		for _, p := range state.Processes {
			up[p.Member], served[gatewayRecord{p.Host, p.API}] = true, true
		}
	}
	for _, r := range records {
		var g gatewayRecord
		id := strings.TrimPrefix(r.Key, gatewayPrefix)
		if up[id] || json.Unmarshal(r.Value, &g) != nil {
			continue
		}
		if cert, listed := st.Certificates["server/"+id]; !listed || !cert.Valid() || served[g] {
			forget := kv.Txn{If: []kv.Cmp{{Key: r.Key, Rev: r.Mod}}, Then: []kv.Op{{Key: r.Key, Delete: true}}}
			_, _ = s.catalogStore().Txn(ctx, forget) // The next call retries.
			continue
		}
		problems = append(problems, catalog.Problem{
			Code: "gateway-down", Severity: catalog.SeverityDegraded, Object: id,
			Text: fmt.Sprintf("gateway %s (%s) has crashed or is cut off, so its clients are not served", g.Host, g.API),
			Fix:  fmt.Sprintf(`start its server, or repair the network to it; if it is lost: "atoll certificate revoke %s"`, st.ServerName(id)),
		})
	}
	return problems, nil
}
