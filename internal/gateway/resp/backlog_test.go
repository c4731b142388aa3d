package resp_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// crowd returns clients that have used the database of c.
func crowd(c *client, n int) (clients []*client) {
	for range n {
		clients = append(clients, c.another())
		clients[len(clients)-1].do("DBSIZE")
	}
	return clients
}

// nextCommands returns the first words of the next commands that a monitor shows, or their first arguments if they have any.
func nextCommands(monitor *client, n int) (words []string) {
	for range n {
		quoted := strings.Split(monitor.reply(false), `"`)
		words = append(words, quoted[min(3, len(quoted)-2)])
	}
	return words
}

// When a round has no time left, PING goes ahead of the commands on data. Databases take turns, and the clients of one keep
// their order.
func TestRoundsDeferCommands(t *testing.T) {
	const n = 20
	c, server := startWithKeys(t, 1)
	clients, other, monitor := crowd(c, n), c.another(), c.another()
	other.want("+OK", "SELECT", "1")
	other.want("+OK", "SET", "other", "v")
	monitor.want("+OK", "MONITOR")
	server.SetRoundBudget(0)
	release := server.Block()
	var keys []string
	for i, each := range clients {
		keys = append(keys, element(i))
		each.send("HGETALL", element(i))
	}
	other.send("GET", "other")
	c.send("PING")
	release()
	order := nextCommands(monitor, n+2)
	if slices.Index(order, "PING") > 2 || slices.Index(order, "other") > 4 {
		t.Errorf("bystanders have waited for the crowd: %v", order)
	}
	if order = slices.DeleteFunc(order, func(s string) bool { return s == "PING" || s == "other" }); !slices.Equal(order, keys) {
		t.Errorf("the crowd has run as %v", order)
	}
}

// The clients that have waited for a database do not all run in the round in which it becomes free.
func TestRoundsDeferClientsThatWaited(t *testing.T) {
	const n = 20
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "v")
	clients, monitor := crowd(c, n), c.another()
	monitor.want("+OK", "MONITOR")
	s.server.SetRoundBudget(0)
	leave := sync.OnceValue(s.get("db0").Enter().Leave)
	defer leave()
	for _, each := range clients {
		each.send("HGETALL", "h")
	}
	awaitCondition(t, "all wait", func() bool { return s.server.Away() == n })
	release := sync.OnceFunc(s.server.Block())
	defer release()
	leave()
	awaitCondition(t, "all are back", func() bool { return s.server.Posted() >= n })
	c.send("PING")
	release()
	if order := nextCommands(monitor, n+1); slices.Index(order, "PING") > 2 {
		t.Errorf("PING has waited for the crowd: %v", order)
	}
}

// Pipelines and transactions that span many rounds get all their replies in order.
func TestDeferredPipelinesKeepTheirOrder(t *testing.T) {
	const n = 30
	c, server := startWithKeys(t, 1)
	server.SetRoundBudget(0)
	clients := crowd(c, 4)
	for i, each := range clients {
		incr := fmt.Sprint("INCR n", i)
		each.pipeline(slices.Repeat([]string{incr, "PING", "MULTI", incr, "EXEC"}, n)...)
	}
	for _, each := range clients {
		for i := range n {
			each.hears(fmt.Sprint(":", 2*i+1), "+PONG", "+OK", "+QUEUED", fmt.Sprint("[:", 2*i+2, "]"))
		}
	}
}
