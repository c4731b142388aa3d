package remote

import (
	"bytes"
	"slices"
)

// blockCache keeps the blocks of runs that consecutive copies share. It is for one goroutine, and a
// nil one keeps nothing.
type blockCache struct {
	free int // free is in bytes.
	runs map[runID][][]byte
}

func (c *blockCache) get(id runID, block uint32) []byte {
	if c == nil || int(block) >= len(c.runs[id]) {
		return nil
	}
	return c.runs[id][block]
}

// add keeps a run's next block if it fits.
func (c *blockCache) add(id runID, block uint32, body []byte) {
	if c != nil && int(block) == len(c.runs[id]) && len(body) <= c.free {
		c.runs[id] = append(c.runs[id], bytes.Clone(body))
		c.free -= len(body)
	}
}

// keepOnly drops all other runs.
func (c *blockCache) keepOnly(runs []run) {
	for id, blocks := range c.runs {
		if slices.ContainsFunc(runs, func(of run) bool { return of.runID == id }) {
			continue
		}
		for _, body := range blocks {
			c.free += len(body)
		}
		delete(c.runs, id)
	}
}
