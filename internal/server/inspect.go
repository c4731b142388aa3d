package server

import (
	"net/http"

	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/frontend"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// The methods in this file let the tests of a part observe a running server and inject faults.

// Control returns the control API below its transport.
func (s *Server) Control() *service.API { return s.control }

// Membership returns the server's place in the cluster.
func (s *Server) Membership() *member.Membership { return s.membership }

// Env returns what the server offers its frontends.
func (s *Server) Env() *frontend.Env { return s.env }

// Media returns the set of open media.
func (s *Server) Media() *mediaset.Set { return s.volumes }

// Exports returns what the server offers its NBD gateway.
func (s *Server) Exports() *export.Service { return s.exports }

// Nodes returns the server's clients of storage nodes.
func (s *Server) Nodes() *stream.Nodes { return s.nodes }

// NBD returns the NBD frontend.
func (s *Server) NBD() *nbdfront.Frontend { return s.nbd }

// Worker returns the part that does the leader's periodic work.
func (s *Server) Worker() *maintenance.Worker { return s.worker }

// HTTPServers returns the HTTP servers of the control API.
func (s *Server) HTTPServers() []*http.Server { return s.https }
