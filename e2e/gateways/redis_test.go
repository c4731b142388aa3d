package gateways_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// redisDriver speaks RESP itself: a client library would retry and reconnect.
type redisDriver struct{}

func (redisDriver) traits() traits {
	return traits{kind: "db", follows: true, address: func(s *server) string { return s.redis }}
}

func (redisDriver) dial(ctx context.Context, at target) (client, error) {
	c, err := dialRedis(ctx, at)
	if err == nil {
		if _, err = c.do("SELECT", at.medium); err != nil {
			c.close()
		}
	}
	return c, err
}

type redisClient struct {
	conn net.Conn
	in   *bufio.Reader
}

// dialRedis connects, and logs in if the target has a user.
func dialRedis(ctx context.Context, at target) (*redisClient, error) {
	conn, err := (&tls.Dialer{Config: user{}.tls()}).DialContext(ctx, "tcp", at.redis)
	if err != nil {
		return nil, err
	}
	c := &redisClient{conn, bufio.NewReader(conn)}
	if at.user.name != "" {
		if _, err = c.do("AUTH", at.user.name, at.user.password); err != nil {
			c.close()
		}
	}
	return c, err
}

// do sends a command and returns its reply: a string, or a list of replies.
func (c *redisClient) do(args ...string) (any, error) {
	request := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, a := range args {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(a), a)
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, err
	}
	return c.read()
}

func (c *redisClient) read() (any, error) {
	line, err := c.in.ReadString('\n')
	if err != nil {
		return nil, err
	}
	text := strings.TrimSpace(line[1:])
	n, _ := strconv.Atoi(text)
	switch {
	case line[0] == '-' && (strings.Contains(text, "NOPERM") || strings.HasPrefix(text, "NOAUTH")):
		return nil, denied(text)
	case line[0] == '-':
		return nil, errors.New(text)
	case line[0] == '$' && n >= 0:
		value := make([]byte, n+2)
		_, err := io.ReadFull(c.in, value)
		return string(value[:n]), err
	case line[0] == '*' || line[0] == '>' || line[0] == '%':
		if line[0] == '%' {
			n *= 2
		}
		var list []any
		for range n {
			element, elementErr := c.read()
			list, err = append(list, element), errors.Join(err, elementErr)
		}
		return list, err
	}
	return text, nil
}

func (c *redisClient) put(_ context.Context, value string) error {
	_, err := c.do("SET", "value", value)
	return err
}

func (c *redisClient) get(context.Context) (string, error) {
	value, err := c.do("GET", "value")
	return fmt.Sprint(value), err
}

func (c *redisClient) close() { _ = c.conn.Close() }

// redisCache returns a step to run after each change of a database's primary. It checks that a client that is idle was
// notified to empty its cache.
func redisCache(t *testing.T, at target) func() {
	if os.Getenv(entryProgram)+os.Getenv(primaryProgram) != "" || strings.Contains(flag.Lookup("test.run").Value.String(), "/") {
		return func() {} // Other programs may not track keys, and -run may leave steps out.
	}
	c, err := dialRedis(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.close)
	const invalidAll = "[invalidate ]"
	do := func(command ...string) {
		_ = c.conn.SetDeadline(time.Now().Add(patience))
		reply, err := c.do(command...)
		for err == nil && fmt.Sprint(reply) == invalidAll {
			reply, err = c.read()
		}
		if err != nil {
			t.Fatalf("%s: %v", command, err)
		}
	}
	do("HELLO", "3")
	do("SELECT", at.medium)
	do("CLIENT", "TRACKING", "on")
	do("EXISTS", "cached")
	return func() {
		_ = c.conn.SetDeadline(time.Now().Add(patience))
		if push, err := c.read(); fmt.Sprint(push) != invalidAll || err != nil {
			t.Fatalf("a client with a cache got %v, %v", push, err)
		}
		do("EXISTS", "cached")
	}
}

// redisSessionCommands do not use the selected database.
var redisSessionCommands = strings.Fields(`acl auth bgsave client command config discard echo exec flushall hello
	info lastsave latency lolwut monitor multi ping psubscribe publish pubsub punsubscribe quit replconf reset save script
	select sentinel shutdown slowlog spublish ssubscribe subscribe sunsubscribe swapdb time unsubscribe unwatch wait waitaof`)

// redisTransferCommands use the selected database, although COMMAND gives them no such flag.
var redisTransferCommands = strings.Fields(`migrate replicaof role slaveof sync`)

// operations returns each command that COMMAND lists, on the selected medium, and the other ways to name a database. A
// client that has not logged in may run only the login commands.
func (redisDriver) operations(t *testing.T, at target) (all []operation) {
	c, err := dialRedis(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.close)
	// add makes an operation of commands that are sent until one fails.
	add := func(public bool, commands ...[]string) {
		all = append(all, operation{fmt.Sprint(commands), public, func(context.Context) (replies string, err error) {
			for _, command := range commands {
				var reply any
				reply, err = c.do(command...)
				if replies += fmt.Sprint(reply); err != nil {
					break
				}
			}
			_, _ = c.do("DISCARD") // DISCARD fails outside a transaction.
			_, _ = c.do("SELECT", "0")
			return replies, err
		}})
	}
	choose, get := []string{"SELECT", at.medium}, []string{"GET", "value"}
	for _, command := range redisCommands(t, at) {
		switch name := command.args[0]; {
		case at.user.name == "" && !slices.Contains([]string{"auth", "hello", "quit", "reset"}, name):
			add(false, command.args)
		case command.usesDatabase || slices.Contains(redisTransferCommands, name):
			add(false, choose, command.args)
		case !slices.Contains(redisSessionCommands, name):
			t.Errorf("command %s neither reads nor writes: check what it can reach, and add it to redisSessionCommands", name)
		}
	}
	add(false, []string{"SELECT", at.medium + "@1"}, get)
	add(false, []string{"MULTI"}, choose, get, []string{"EXEC"})
	add(true, []string{"EVAL", "redis.call('select', ARGV[1]) return redis.call('get', 'value')", "0", at.medium})
	add(true, []string{"CLIENT", "LIST"})
	add(true, []string{"INFO", "everything"})
	return all
}

type redisCommand struct {
	args         []string // args holds the command's name and as many arguments as it needs.
	usesDatabase bool
	writes       bool
}

// redisCommands asks the server for its commands.
func redisCommands(t *testing.T, at target) (all []redisCommand) {
	at.user = at.owner
	c, err := dialRedis(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	table, err := c.do("COMMAND")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range table.([]any) {
		columns := row.([]any)
		arity, _ := strconv.Atoi(columns[1].(string))
		flags := columns[2].([]any)
		all = append(all, redisCommand{
			args:         append([]string{columns[0].(string)}, slices.Repeat([]string{"value"}, max(arity, -arity)-1)...),
			usesDatabase: slices.Contains(flags, "write") || slices.Contains(flags, "readonly"),
			writes:       slices.Contains(flags, "write"),
		})
	}
	return all
}

// oversize announces an argument of 1 GiB. The server refuses without waiting for it.
func (redisDriver) oversize(ctx context.Context, at target) error {
	c, err := dialRedis(ctx, at)
	if err != nil {
		return err
	}
	defer c.close()
	if _, err := fmt.Fprintf(c.conn, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n", 1<<30); err != nil {
		return err
	}
	if reply, err := c.read(); err == nil || !strings.Contains(err.Error(), "invalid bulk length") {
		return fmt.Errorf("reply %v, error %v", reply, err)
	}
	return nil
}

func (redisDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	c, err := dialRedis(ctx, at)
	if err != nil {
		return nil, err
	}
	if _, err := c.do("PING"); err != nil && !errors.Is(err, atoll.ErrDenied) {
		return nil, errors.Join(err, c.conn.Close())
	}
	return c.conn, nil
}
