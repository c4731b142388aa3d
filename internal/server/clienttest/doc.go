// Package clienttest has the clients, faults and assertions for tests of running servers.
//
// Package servertest starts such servers. The two are separate because the tests inside package
// server use this one, which therefore cannot import it.
package clienttest

import (
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/frontend"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Server is the part of *server.Server that this package uses.
type Server interface {
	APIAddr() string
	RedisAddr() string
	Socket() string
	Stop() error

	Control() *service.API
	Env() *frontend.Env
	Media() *mediaset.Set
	Nodes() *stream.Nodes
}
