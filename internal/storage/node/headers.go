package node

import (
	"cmp"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// indexReads is how many reads one call of Index has in flight.
	indexReads = 8
	// indexTime is when Index answers with the headers that it has, so that a slow disk shows progress.
	indexTime = 500 * time.Millisecond
)

// collectHeaders returns the header blocks in list, or as many of the first as indexTime allows.
func (n *Node) collectHeaders(s *seg, x index, list []atoll.BlockNo) (*host.Buffer, error) {
	buf := host.Alloc(len(list) * atoll.BlockSize)
	span := host.Alloc(indexSpan * atoll.BlockSize)
	defer span.Release()
	began := time.Now()
	for done := 0; done < len(list); {
		if done > 0 && time.Since(began) >= indexTime {
			part := host.Alloc(done * atoll.BlockSize)
			copy(part.Bytes(), buf.Bytes())
			buf.Release()
			return part, nil
		}
		count, err := n.readInParallel(s, x, list[done:], buf.Bytes()[done*atoll.BlockSize:], span.Bytes())
		if err != nil {
			buf.Release()
			return nil, err
		}
		done += count
	}
	return buf, nil
}

// readInParallel reads the first headers of list into p, and returns their number. Its reads divide span between them.
func (n *Node) readInParallel(s *seg, x index, list []atoll.BlockNo, p, span []byte) (count int, err error) {
	var errs [indexReads]error
	var all sync.WaitGroup
	for i := 0; i < indexReads && count < len(list); i++ {
		group := nearbyHeaders(list[count:])
		size := int((group[len(group)-1] - group[0] + 1).Bytes())
		if size > len(span) {
			break
		}
		dst, scratch := p[count*atoll.BlockSize:], span[:size]
		all.Go(func() { errs[i] = n.readHeaders(s, x, group, dst, scratch) })
		count, span = count+len(group), span[size:]
	}
	all.Wait()
	return count, cmp.Or(errs[:]...)
}

// nearbyHeaders returns the first headers of list that are cheaper to get by one read.
func nearbyHeaders(list []atoll.BlockNo) []atoll.BlockNo {
	k := 1
	for k < len(list) && list[k]-list[k-1] <= indexSparse && list[k]-list[0] < indexSpan {
		k++
	}
	return list[:k]
}
