package fs

import "testing"

// Neither F_GETLK nor a refused lock weakens, even briefly, what the caller holds in the kernel with the lease.
func TestHeldLocksStayInKernel(t *testing.T) {
	u := newReopenable(t)
	defer u.end()
	const foreign = 7 // A program of that kernel has locked this byte.
	var kernel, held [foreign + 1]LockKind
	mirror := u.f.Attach(ClientOptions{Lock: func(_ uint64, _ LockHolder, l Lock) error {
		if l.Kind != Unlock && l.To >= foreign {
			return ErrLocked
		}
		for i := l.From; i <= min(l.To, foreign); i++ {
			kernel[i] = l.Kind
			if l.Kind < held[i] && !t.Failed() {
				t.Errorf("%+v weakens the lock on byte %d", l, i)
			}
		}
		return nil
	}})
	defer mirror.Close()
	c, file := u.f.Attach(ClientOptions{}), u.make(Root, "a", modeReg)
	defer c.Close()
	no(t, c.Lock(t.Context(), file, Lock{From: 4, To: 5, Kind: ReadLock}, nil))
	no(t, c.Lock(t.Context(), file, Lock{From: 1, To: 2, Kind: WriteLock}, nil))
	held = kernel
	defer clear(held[:])
	for _, kind := range []LockKind{ReadLock, WriteLock} {
		for to := range int64(len(held)) {
			for from := range to + 1 {
				l := Lock{From: from, To: to, Kind: kind}
				got, err := c.LockedBy(file, l)
				if err != nil || (got.Kind != Unlock) != (to == foreign) {
					t.Fatalf("%+v is blocked by %+v, %v", l, got, err)
				}
				if to == foreign && c.Lock(t.Context(), file, l, nil) != ErrLocked {
					t.Fatalf("%+v was not refused", l)
				}
				if kernel != held {
					t.Fatalf("after %+v the kernel has %v, want %v", l, kernel, held)
				}
			}
		}
	}
}
