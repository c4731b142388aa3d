package resp

import (
	"runtime"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Cost is the memory that commands have taken while they ran.
type Cost struct {
	Allocated atomic.Int64 // This includes what other goroutines have allocated meanwhile.
	Records   atomic.Int64 // The database's records in memory took so many bytes after the last command.
}

// MeasureCommands adds the cost of each command that uses a database to a sum.
func (s *Server) MeasureCommands(sum *Cost) {
	done := make(chan struct{})
	s.l.post(func() {
		defer close(done)
		for _, cmd := range s.commands {
			run := cmd.run
			cmd.run = func(c *conn, tx *db.Tx, a [][]byte) {
				if tx == nil || c.fd < 0 {
					run(c, tx, a)
					return
				}
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				run(c, tx, a)
				runtime.ReadMemStats(&after)
				sum.Allocated.Add(int64(after.TotalAlloc - before.TotalAlloc))
				if !c.away || c.l.jobs.current != nil { // A job keeps its turn.
					sum.Records.Store(int64(tx.Memory()))
				}
			}
		}
	})
	<-done
}

// ListPayload returns Redis's payload of a list with n elements.
func ListPayload(n int) string {
	return string(rdb.AppendPayload(nil, rdb.List, func(w *rdb.Writer) {
		w.Count(int64(n))
		for range n {
			w.String([]byte("element"))
		}
	}))
}
