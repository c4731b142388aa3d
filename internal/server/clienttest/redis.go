package clienttest

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// Redis is a connection that sends inline commands.
type Redis struct {
	net.Conn
	Reader *bufio.Reader
	T      *testing.T
}

// NewRedis wraps a connection, and closes it after the test.
func NewRedis(t *testing.T, c net.Conn) *Redis {
	t.Cleanup(func() { c.Close() })
	return &Redis{Conn: c, Reader: bufio.NewReader(c), T: t}
}

// DialRedis connects to a server's Redis gateway.
func DialRedis(t *testing.T, s Server) *Redis {
	t.Helper()
	c, err := virtualtest.Dial("tcp", s.RedisAddr())
	NoError(t, err)
	return NewRedis(t, c)
}

// Want sends a command and compares the reply, which is one line or one bulk string.
func (c *Redis) Want(reply, command string) {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(30 * time.Second))
	io.WriteString(c, command+"\r\n")
	line, err := c.Reader.ReadString('\n')
	if err == nil && line[0] == '$' && line[1] != '-' {
		line, err = c.Reader.ReadString('\n')
	}
	line = strings.TrimSpace(line)
	if err != nil || line != reply {
		c.T.Errorf("%s: %q, %v, want %q", command, line, err, reply)
	}
}
