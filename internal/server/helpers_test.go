package server

import (
	"bufio"
	"net"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
)

const patience = clienttest.Timeout

// The tests call the shared helpers by these short names.
var (
	at          = clienttest.ByteAt
	backup      = clienttest.CreateVersion
	checkAll    = clienttest.CheckMedia
	client      = clienttest.API
	create      = clienttest.CreateVolume
	dialMiMei   = clienttest.DialMiMei
	dialNBD     = clienttest.DialNBD
	differences = clienttest.Diff
	errorOf     = clienttest.ErrorOf
	eventually  = clienttest.Eventually
	fill        = clienttest.Fill
	freePort    = clienttest.FreePort
	get         = clienttest.Get
	hosted      = clienttest.Handle
	hurt        = clienttest.DamageDisk
	is          = clienttest.WantResult
	loginMiMei  = clienttest.LoginMiMei
	loseCache   = clienttest.LoseCache
	memberOf    = clienttest.MemberOf
	mountFiles  = clienttest.Mount
	mountPoint  = clienttest.MountPoint
	moveTo      = clienttest.Move
	mustStop    = clienttest.Stop
	noError     = clienttest.NoError
	open        = clienttest.OpenVolume
	openExport  = clienttest.OpenExport
	people      = clienttest.CreateUsers
	piece       = clienttest.FillRandom
	put         = clienttest.Put
	shardNodes  = clienttest.ShardNodes
	showing     = clienttest.UserTLS
	succeeds    = clienttest.Succeeds
	testDir     = clienttest.Dir
	testLog     = clienttest.Log
	token       = clienttest.Token
	want        = clienttest.WantError
	writeKeys   = clienttest.WriteKeys
	writeSynced = clienttest.WriteSynced
)

// redisClient gives short names to the members of clienttest.Redis.
type redisClient struct {
	net.Conn
	r    *bufio.Reader
	want func(reply, command string)
}

func dialRedis(t *testing.T, s *Server) *redisClient {
	t.Helper()
	c := clienttest.DialRedis(t, s)
	return &redisClient{c, c.Reader, c.Want}
}
