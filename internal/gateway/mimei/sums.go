package mimei

import (
	"crypto/sha256"
	"sync"
)

// pieces has the sums of what was written to a temporary file, as far as calls wrote whole
// MiB: as clients do. So nobody needs to read the file again to name it by its contents.
type pieces struct {
	mu   sync.Mutex
	list map[int64]*piece
	lost bool // something was written that is not known
}

// piece is a MiB of a file.
type piece struct {
	writes uint64 // that began
	active int    // that have not ended
	len    int64  // of what sum is of, from the piece's beginning on
	sum    [sumLen]byte
}

// writing notes that p is being written at pos, and returns what to call when it is there.
// What several write at a time is not known.
func (k *pieces) writing(p []byte, pos int64) (done func(ok bool)) {
	type part struct {
		*piece
		mine uint64 // 0: others write, too
		data []byte // nil: not from the piece's beginning on
	}
	var parts []part
	k.mu.Lock()
	for off := int64(0); off < int64(len(p)); {
		i, from := (pos+off)/macPiece, (pos+off)%macPiece
		n := min(macPiece-from, int64(len(p))-off)
		if k.list == nil {
			k.list = map[int64]*piece{}
		}
		c := k.list[i]
		if c == nil {
			c = &piece{}
			k.list[i] = c
		}
		c.writes++
		x := part{piece: c}
		if c.active == 0 {
			x.mine = c.writes
		}
		if from == 0 {
			x.data = p[off : off+n]
		}
		c.active++
		c.len = 0
		parts = append(parts, x)
		off += n
	}
	k.mu.Unlock()
	return func(ok bool) {
		for _, x := range parts {
			var sum [sumLen]byte
			if ok && x.data != nil && x.mine != 0 {
				sum = sha256.Sum256(x.data)
			}
			k.mu.Lock()
			x.active--
			if ok && x.data != nil && x.mine == x.writes {
				x.len, x.sum = int64(len(x.data)), sum
			}
			k.mu.Unlock()
		}
	}
}

// forget forgets all, for good: the file is changed in another way.
func (k *pieces) forget() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.list, k.lost = nil, true
}

// sum returns the sum of piece i, if it is known and of n bytes.
func (k *pieces) sum(i, n int64) ([sumLen]byte, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.list[i]
	if k.lost || c == nil || c.len != n || n == 0 {
		return [sumLen]byte{}, false
	}
	return c.sum, true
}
