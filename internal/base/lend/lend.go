package lend

import (
	"context"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/host"
)

// MinBytes is the size of the smallest buffer that is lent. A smaller one costs less to copy.
const MinBytes = 128 << 10

// Loan is a buffer that its owner can do without. Its methods may be called concurrently.
type Loan struct {
	buf       *host.Buffer
	cancel    context.CancelFunc
	forfeited atomic.Bool
}

type key struct{}

// Fill returns a buffer of size bytes that read has filled. It calls read a second time if the loan is forfeited.
func Fill(ctx context.Context, size int, read func(context.Context, []byte) error) (*host.Buffer, error) {
	buf := host.Alloc(size)
	var err error
	filled := false
	if size >= MinBytes {
		if filled, err = try(ctx, buf, read); !filled {
			buf.Release()
			buf = host.Alloc(size)
		}
	}
	if !filled {
		err = read(ctx, buf.Bytes())
	}
	if err != nil {
		buf.Release()
		return nil, err
	}
	return buf, nil
}

// try calls read under a loan of buf, and reports whether its result counts.
func try(ctx context.Context, buf *host.Buffer, read func(context.Context, []byte) error) (returned bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l := &Loan{buf: buf, cancel: cancel}
	err = read(context.WithValue(ctx, key{}, l), buf.Bytes())
	return !l.forfeited.Load(), err
}

// Of returns the context's loan if p is a part of its buffer, and else nil. The caller must own p.
func Of(ctx context.Context, p []byte) *Loan {
	l, _ := ctx.Value(key{}).(*Loan)
	if l == nil || len(p) == 0 || lastByte(p) != lastByte(l.buf.Bytes()) {
		return nil
	}
	return l
}

// lastByte returns the end of a slice's capacity, which all parts of a buffer share.
func lastByte(p []byte) *byte { return &p[:cap(p)][cap(p)-1] }

// Retain returns the buffer with a reference for the caller, who holds it until the disk has finished.
func (l *Loan) Retain() *host.Buffer { return l.buf.Retain() }

// Forfeit tells the owner that the buffer may change at any time. The borrower calls it before it returns.
func (l *Loan) Forfeit() {
	l.forfeited.Store(true)
	l.cancel()
}

// Forfeited reports whether the context's loan is forfeited. No read may then succeed under it, because what is read
// into the buffer could change before it reaches a cache.
func Forfeited(ctx context.Context) bool {
	l, _ := ctx.Value(key{}).(*Loan)
	return l != nil && l.forfeited.Load()
}
