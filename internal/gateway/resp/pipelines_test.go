package resp_test

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// The database is large enough for prefetching, and the clients write enough for rounds to overlap.
func TestBusyPipelines(t *testing.T) {
	const clients, rounds, depth = 16, 8, 20
	addr, _ := start(t, resp.Options{})
	value := strings.Repeat("v", 2000)
	var wg sync.WaitGroup
	for i := range clients {
		c := dial(t, addr)
		c.SetDeadline(time.Now().Add(time.Minute))
		wg.Go(func() {
			for round := range rounds {
				var request, want strings.Builder
				for n := round * depth; n < (round+1)*depth; n++ {
					key, list := fmt.Sprint(i, ":", n), fmt.Sprint("list", i)
					request.WriteString(encode("SET", key, value) + "STRLEN " + key + "\r\n")
					request.WriteString(encode("RPUSH", list, fmt.Sprint(n%10)) + encode("LRANGE", list, "-1", "-1"))
					fmt.Fprintf(&want, "+OK\r\n:%d\r\n:%d\r\n*1\r\n$1\r\n%d\r\n", len(value), n+1, n%10)
				}
				got := make([]byte, want.Len())
				_, err := io.WriteString(c, request.String())
				if err == nil {
					_, err = io.ReadFull(c.r, got)
				}
				if string(got) != want.String() {
					t.Errorf("client %d, round %d: %.200q, %v", i, round, got, err)
					return
				}
			}
		})
	}
	wg.Wait()
}
