package db

import (
	"bytes"
	"cmp"
	"slices"
)

// packer collects the elements of a bulk load's present key for as long as they fit into its row.
type packer struct {
	on       bool
	unsorted packed
	elements []packerElement
	sorted   packed
}

type packerElement struct {
	name, val []byte // Both slices point into unsorted.
	position  int64
}

// begin resets the packer for the next key, which is packed only if on is true.
func (p *packer) begin(on bool) {
	if on && p.unsorted == nil {
		p.unsorted = make(packed, 0, maxPackedBytes)
	}
	p.on, p.unsorted, p.elements = on, p.unsorted[:0], p.elements[:0]
}

// add adds an element and returns its n-byte value for the caller to fill, or nil if it does not fit.
func (p *packer) add(name []byte, n int, position int64) []byte {
	from := len(p.unsorted)
	if len(p.elements) == maxPackedElements || from+packedSize(name, nil)+n > maxPackedBytes {
		return nil
	}
	p.unsorted = p.unsorted[:from+packedSize(name, nil)+n]
	e := packerElement{p.unsorted[from:][:len(name)], p.unsorted[from+len(name):][:n], position}
	copy(e.name, name)
	p.elements = append(p.elements, e)
	return e.val
}

// finish returns the elements in order, valid until the next key, or a name's second occurrence.
func (p *packer) finish() (all packed, duplicate *packerElement) {
	slices.SortFunc(p.elements, func(a, b packerElement) int {
		return cmp.Or(bytes.Compare(a.name, b.name), cmp.Compare(a.position, b.position))
	})
	p.sorted = p.sorted[:0]
	for i, e := range p.elements {
		if i > 0 && bytes.Equal(e.name, p.elements[i-1].name) {
			return nil, &p.elements[i]
		}
		p.sorted = p.sorted.add(e.name, e.val)
	}
	return p.sorted, nil
}

// addNamed adds the element with a name, and returns its value to be filled.
func (b *Bulk) addNamed(name []byte, n int, position int64) ([]byte, error) {
	b.row.count++
	if p := &b.packer; p.on {
		if value := p.add(name, n, position); value != nil {
			return value, nil
		}
		p.on = false
		for _, e := range p.elements {
			value, err := b.addNamedRecord(e.name, len(e.val), e.position)
			if err != nil {
				return nil, err
			}
			copy(value, e.val)
		}
	}
	return b.addNamedRecord(name, n, position)
}

// endPacked puts the elements of the present key into its row.
func (b *Bulk) endPacked() error {
	all, duplicate := b.packer.finish()
	if duplicate != nil {
		return &DuplicateError{Key: shortName(b.name), Member: true, Position: duplicate.position}
	}
	b.row.packed = all
	if len(all) > 0 {
		b.format = max(b.format, formatPacked)
	}
	return nil
}
