package service

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/naming"
)

const (
	maxListedClients = 200
	maxClientName    = 128 // This many bytes are shown of the name that a client gave itself.
	clientsWait      = atoll.RequestTimeout / 2
)

// ClientLister is a gateway that lists its clients of a medium.
type ClientLister interface {
	Clients(ctx context.Context, rec catalog.Medium) ([]*atollv1.Client, error)
}

// RedisGateway is the part of the Redis gateway that the API reports on.
type RedisGateway interface {
	ClientLister
	// Addr returns its address for clients, empty for none.
	Addr() string
	// Commands counts the commands that have run at this server.
	Commands(ctx context.Context) (catalog.Operations, error)
}

// ListClients serves the API call. Each server lists those that are connected to it.
func (svc *insightService) ListClients(ctx context.Context, r *atollv1.ListClientsRequest) (*atollv1.ListClientsResponse, error) {
	rec, err := naming.Find(ctx, svc.cat, r.Name)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, clientsWait)
	defer cancel()
	out := svc.ownClients(ctx, rec)
	var mu sync.Mutex
	err = svc.router.Others(ctx, func(p catalog.Process, c *api.Client) error {
		theirs, err := c.Insight.ListClients(api.Forwarding(ctx), r)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			_, name := servedBy(svc.cat, catalog.Head{Process: p.ID})
			out.Unanswered = append(out.Unanswered, cmp.Or(name, p.Host))
			return err
		}
		out.Clients, out.Unanswered = append(out.Clients, theirs.Clients...), append(out.Unanswered, theirs.Unanswered...)
		out.Total += theirs.Total
		return nil
	})
	if err != nil {
		svc.log.Debug("clients of some servers not known", "err", err)
	}
	if !api.Forwarded(ctx) {
		for _, a := range export.Attachments(rec) {
			out.Clients = append(out.Clients, &atollv1.Client{Protocol: "device", Address: a.Host, Since: timestamppb.New(a.Created), State: accessOf(a)})
			out.Total++
		}
	}
	slices.Sort(out.Unanswered)
	slices.SortFunc(out.Clients, func(x, y *atollv1.Client) int {
		return cmp.Or(cmp.Compare(x.Protocol, y.Protocol), x.Since.AsTime().Compare(y.Since.AsTime()), cmp.Compare(x.Address, y.Address))
	})
	out.Clients = out.Clients[:min(len(out.Clients), maxListedClients)]
	return out, nil
}

func accessOf(a export.Attachment) string {
	if a.Exclusive {
		return "exclusive"
	}
	return "shared"
}

// ownClients lists the clients of a medium at this server.
func (svc *insightService) ownClients(ctx context.Context, rec catalog.Medium) *atollv1.ListClientsResponse {
	out := &atollv1.ListClientsResponse{}
	var err error
	switch rec.Kind {
	case catalog.KindVolume:
		out.Clients = svc.nbdClients(rec)
	case catalog.KindFS:
		out.Clients, err = svc.mounts.Clients(ctx, rec)
	case catalog.KindDB:
		out.Clients, err = svc.redis.Clients(ctx, rec)
	}
	_, server := servedBy(svc.cat, catalog.Head{Process: svc.session().ID()})
	if err != nil {
		svc.log.Debug("clients not listed", "medium", rec.ID, "err", err)
		out.Unanswered = []string{server}
	}
	for _, c := range out.Clients { // A message's strings must be UTF-8, but what clients have chosen may not be.
		c.Server, c.Address = server, strings.ToValidUTF8(c.Address, "\uFFFD")
		c.Name = strings.ToValidUTF8(c.Name[:min(len(c.Name), maxClientName)], "\uFFFD")
		c.Version = strings.ToValidUTF8(c.Version, "\uFFFD")
	}
	out.Total = int32(len(out.Clients))
	return out
}

func (svc *insightService) nbdClients(rec catalog.Medium) (out []*atollv1.Client) {
	for _, c := range svc.exports.Connections() {
		export, _, _ := strings.Cut(c.Export, "@@") // A key may follow.
		if name, version, _ := naming.SplitName(export); name == rec.Name && !c.Forwarded && !atoll.IsCopyName(export) {
			address, _ := strings.CutPrefix(c.Peer, "tcp:")
			if strings.HasPrefix(address, "unix:") {
				address = ""
			}
			out = append(out, &atollv1.Client{Protocol: "nbd", Address: address, Version: version, Since: timestamppb.New(c.Since)})
		}
	}
	return out
}

// filterClients removes what a user may not see elsewhere either: the directories of servers,
// and who other users' Redis clients are.
func filterClients(r *atollv1.ListClientsResponse, user string) {
	for _, c := range r.Clients {
		switch {
		case c.Protocol == "mount" && c.State != "":
			c.Address, c.State = "", ""
		case c.Protocol == "redis" && c.User != user:
			c.Address, c.User, c.Name = "", "", ""
		}
	}
}
