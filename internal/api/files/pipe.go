package files

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// summed is a body whose checksum is known at its end, and follows it.
type summed struct {
	r       io.Reader
	sum     uint32
	trailer http.Header
}

// Read implements io.Reader.
func (s *summed) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if s.sum = Extend(s.sum, p[:n]); err == io.EOF {
		s.trailer.Set("Content-Digest", Digest(s.sum))
	}
	return n, err
}

// Trailer is for Do.
func (s *summed) Trailer() http.Header { return s.trailer }

// tally takes note of what passes: its length and the checksum of each piece.
type tally struct {
	n    int64
	sums []uint32
	add  func(int64)
}

// Write implements io.Writer.
func (t *tally) Write(p []byte) (int, error) {
	t.add(int64(len(p)))
	for rest := p; len(rest) > 0; {
		if t.n%PieceBytes == 0 {
			t.sums = append(t.sums, 0)
		}
		k, last := min(int64(len(rest)), PieceBytes-t.n%PieceBytes), len(t.sums)-1
		t.sums[last] = Extend(t.sums[last], rest[:k])
		t.n, rest = t.n+k, rest[k:]
	}
	return len(p), nil
}

// UploadFrom makes a file of what r gives until its end.
func UploadFrom(ctx context.Context, r io.Reader, t *Tree, to string, o CopyOptions) (Copied, error) {
	c := newCopier(t, o)
	sent := &tally{add: c.o.Add}
	if err := t.Put(ctx, to, io.TeeReader(r, sent), -1, Attrs{}); err != nil {
		return Copied{}, err
	}
	done := Copied{Files: 1, Bytes: sent.n}
	if o.Verify {
		return done, c.verifySums(ctx, to, sent.sums)
	}
	return done, nil
}

// verifySums compares what is stored with the checksums of its source.
func (c *copier) verifySums(ctx context.Context, p string, want []uint32) error {
	return c.try(ctx, func() error {
		sums, err := c.tree.Sums(ctx, p)
		if err == nil && !slices.Equal(sums, want) {
			err = fmt.Errorf("%s:/%s differs from its source: %w", c.tree.name, Clean(p), atoll.ErrCorrupt)
		}
		return err
	})
}

// DownloadTo writes a file to w, each piece when it is verified.
func DownloadTo(ctx context.Context, t *Tree, from string, w io.Writer, o CopyOptions) error {
	c := newCopier(t, o)
	e, err := t.Follow(ctx, from)
	if err != nil {
		return err
	}
	if e.Type != TypeFile {
		return fmt.Errorf("%s:/%s is not a file: %w", t.name, Clean(from), atoll.ErrInvalid)
	}
	c.o.Begin(from, e.Size)
	turns := make([]chan struct{}, c.o.Workers) // no more pieces are under way
	for i := range turns {
		turns[i] = make(chan struct{}, 1)
	}
	turns[0] <- struct{}{}
	lost := &lostRanges{}
	err = c.pieces(ctx, e.Size, func(ctx context.Context, no int, off, n int64) error {
		buf := make([]byte, n)
		if err := c.readPiece(ctx, from, buf, off, e.ETag, lost); err != nil {
			return err
		}
		select {
		case <-turns[no%len(turns)]:
		case <-ctx.Done():
			return ctx.Err()
		}
		if _, err := w.Write(buf); err != nil {
			return local(err)
		}
		c.o.Add(n)
		turns[(no+1)%len(turns)] <- struct{}{}
		return nil
	})
	if err == nil && lost.cause != nil {
		c.o.Lost(lost.loss(t.called(from), ""))
	}
	return err
}
