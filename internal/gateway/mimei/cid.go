package mimei

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/big"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// IPFS calls a file by the digest of a tree: leaves have 256 KiB of its contents each, and a
// node up to 174 links to what is below it. "ipfs add" gives the same names (CIDs of version
// 0). Here a CID is another name of a Mac file.
//
//	node = {12 len link}… 0a len unixfs         link   = 0a 22 {12 20 SHA-256} 12 00 18 bytes of the tree
//	name = base58(12 20 SHA-256(root))          unixfs = 08 02 {12 len contents} 18 size {20 size of each link}
const (
	cidChunk  = 256 << 10
	cidLinks  = 174
	cidDigits = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
	cidLen    = 46
)

// keyCIDs has the macid of each CID, and the CID of each such macid.
var keyCIDs = []byte("cids")

func isCID(id string) bool { return len(id) == cidLen && strings.HasPrefix(id, "Qm") }

// cidNode is a node that is done.
type cidNode struct {
	sum  [sha256.Size]byte
	tree uint64 // bytes of the node and all below
	data uint64 // of the file
}

// cidTree makes the name of contents that come in chunks. Level 0 has the leaves that wait
// for a node above.
type cidTree struct{ levels [][]cidNode }

// field appends a field of bytes in protocol buffers' form.
func field(b []byte, tag byte, p []byte) []byte {
	return append(binary.AppendUvarint(append(b, tag), uint64(len(p))), p...)
}

func cidNodeOf(below []cidNode, chunk []byte) (n cidNode) {
	var node []byte
	n.data = uint64(len(chunk))
	for _, l := range below {
		n.data += l.data
		n.tree += l.tree
		link := append(append([]byte{0x0a, 0x22, 0x12, sha256.Size}, l.sum[:]...), 0x12, 0, 0x18)
		node = field(node, 0x12, binary.AppendUvarint(link, l.tree))
	}
	unixfs := []byte{0x08, 2}
	if len(chunk) > 0 {
		unixfs = field(unixfs, 0x12, chunk)
	}
	unixfs = binary.AppendUvarint(append(unixfs, 0x18), n.data)
	for _, l := range below {
		unixfs = binary.AppendUvarint(append(unixfs, 0x20), l.data)
	}
	node = field(node, 0x0a, unixfs)
	n.sum, n.tree = sha256.Sum256(node), n.tree+uint64(len(node))
	return n
}

// add adds a node to a level, and makes one above when that is full.
func (t *cidTree) add(level int, n cidNode) {
	if level == len(t.levels) {
		t.levels = append(t.levels, nil)
	}
	if t.levels[level] = append(t.levels[level], n); len(t.levels[level]) == cidLinks {
		t.close(level)
	}
}

func (t *cidTree) close(level int) {
	n := cidNodeOf(t.levels[level], nil)
	t.levels[level] = nil
	t.add(level+1, n)
}

// name ends the tree.
func (t *cidTree) name() string {
	if len(t.levels) == 0 {
		t.add(0, cidNodeOf(nil, nil))
	}
	for level := 0; ; level++ {
		list := t.levels[level]
		if level == len(t.levels)-1 && len(list) == 1 {
			return base58(append([]byte{0x12, sha256.Size}, list[0].sum[:]...))
		}
		if len(list) > 0 {
			t.close(level)
		}
	}
}

func base58(p []byte) string {
	n, base, digit := new(big.Int).SetBytes(p), big.NewInt(58), new(big.Int)
	var out []byte
	for n.Sign() > 0 {
		n.DivMod(n, base, digit)
		out = append([]byte{cidDigits[digit.Int64()]}, out...)
	}
	return string(out)
}

// cid reads a Mac file and returns its CID.
func (r *reader) cid() (string, error) {
	t, p := &cidTree{}, make([]byte, min(r.size, macPiece))
	for pos := int64(0); pos < r.size; {
		if err := r.ctx.Err(); err != nil {
			return "", err
		}
		n, err := r.readAt(p[:min(r.size-pos, macPiece)], pos)
		if err != nil {
			return "", err
		}
		for i := 0; i < n; i += cidChunk {
			t.add(0, cidNodeOf(nil, p[i:min(i+cidChunk, n)]))
		}
		pos += int64(n)
	}
	return t.name(), nil
}

// macidFor returns the macid of a CID that is known here, and other ids as they are.
func (s *Service) macidFor(ctx context.Context, id string) (string, error) {
	if !isCID(id) {
		return id, nil
	}
	err := s.book(ctx, func(tx *db.Tx) error {
		v, err := tx.HGet(keyCIDs, []byte(id))
		if err == nil && v != nil {
			id = string(v.Text())
		}
		return err
	})
	return id, err
}

// forgetCID forgets the CID of a Mac file that is deleted.
func forgetCID(tx *db.Tx, macid string) error {
	v, err := tx.HGet(keyCIDs, []byte(macid))
	if err != nil || v == nil {
		return err
	}
	for _, id := range [][]byte{v.Text(), []byte(macid)} {
		if _, err := tx.HDel(keyCIDs, id); err != nil {
			return err
		}
	}
	return nil
}

// MFTemp2Ipfs is MFTemp2MacFile, and returns the name that IPFS has for the contents (Qm…).
// Calls that take a macid take that, too, in this cluster. Nothing is sent to IPFS.
func (c calls) MFTemp2Ipfs(ctx context.Context, fsid, mid string) (string, error) {
	h, err := c.s.handle(fsid)
	if err != nil {
		return "", err
	}
	id, err := c.MFTemp2MacFile(ctx, fsid, mid)
	if err != nil {
		return "", err
	}
	v, m, ino, err := c.s.openMac(ctx, h.session, "", id) // which nobody changes any more
	if err != nil {
		return "", err
	}
	defer v.Leave()
	cid, err := (&reader{ctx: ctx, t: tree{v.Files}, ino: ino, mac: m, size: m.size}).cid()
	if err != nil {
		return "", err
	}
	return cid, c.s.note(ctx, func(tx *db.Tx) error {
		for from, to := range map[string]string{cid: id, id: cid} {
			if _, err := tx.HSet(keyCIDs, []byte(from), db.Raw([]byte(to))); err != nil {
				return err
			}
		}
		return nil
	})
}

// MFSetCid makes the contents of a medium that is a file those of a Mac file or CID, and a
// version of that, whose number it returns.
func (c calls) MFSetCid(ctx context.Context, sid, mid, cid string) (string, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightWrite|mimei.RightVersion)
	if err != nil {
		return "", err
	}
	if r.Type != mimei.File {
		return "", fail(mimei.ErrType, "medium %s is not a file; FSCopy copies into file systems", r.Mid)
	}
	id, err := c.s.macidFor(ctx, cid)
	if err != nil {
		return "", err
	}
	if !isDigest(id) {
		return "", fail(mimei.ErrNotExist, "there is no file %q here", shorten(cid))
	}
	h, err := c.MMOpen(ctx, sid, r.Mid, "cur")
	if err != nil {
		return "", err
	}
	defer func() { _ = c.MMClose(context.WithoutCancel(ctx), h) }() // it ends with the session
	if err := c.FSCopy(ctx, h, contentName, id, ""); err != nil {
		return "", err
	}
	return c.MMBackup(ctx, sid, r.Mid, "")
}
