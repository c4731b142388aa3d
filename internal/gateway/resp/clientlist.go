package resp

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Job queues find their workers by the names in CLIENT LIST, so the list has the clients of all servers.

const (
	// listTimeout is how long CLIENT LIST waits for another server, before it leaves that server's clients out.
	listTimeout = 2 * time.Second
	// The id of another server's client has a tag of that server above its localIDBits. CLIENT KILL thus never
	// takes it for a local client's. Both together fit into a JavaScript number.
	localIDBits = 40
	serverTags  = 1<<13 - 1
)

// listAllServers answers CLIENT LIST with the local lines and those of the other servers. A transaction cannot
// wait for them, and gets the local ones.
func (c *conn) listAllServers(local string, filter [][]byte) {
	s := c.l.s
	var peers map[string]*Elsewhere
	if s.o.Peers != nil && !c.relayed && c.multi == nil {
		peers, _ = s.o.Peers()
	}
	if len(peers) == 0 {
		c.text(local)
		return
	}
	g, request := guest{User: c.user, DB: "db0", Proto: 2}, [][]byte{[]byte("client"), []byte("list")}
	for _, arg := range filter {
		request = append(request, bytes.Clone(arg))
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(s.running, listTimeout)
		defer cancel()
		lists := make([]string, len(peers))
		var all sync.WaitGroup
		for i, name := range slices.Sorted(maps.Keys(peers)) {
			all.Go(func() {
				if reply, err := peers[name].run(ctx, g, request); err == nil {
					lists[i] = tagClients(string(bytes.Join(bulkStrings(reply), nil)), name)
				}
			})
		}
		all.Wait()
		return func() { c.text(local + strings.Join(lists, "")) }
	})
}

// tagClients adds a server's tag to the ids in its list.
func tagClients(list, server string) string {
	tag := uint64(crc32.ChecksumIEEE([]byte(server))%serverTags+1) << localIDBits
	var b strings.Builder
	for line := range strings.Lines(list) {
		first, rest, _ := strings.Cut(line, " ")
		if id, err := strconv.ParseUint(strings.TrimPrefix(first, "id="), 10, 64); err == nil {
			fmt.Fprintf(&b, "id=%d %s", tag|id, rest)
		}
	}
	return b.String()
}
