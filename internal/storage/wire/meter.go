package wire

import (
	"sync"
	"sync/atomic"
	"time"
)

// Stripes help only where cores limit a connection. Where its link does, they would make the parts of a batch arrive
// together, which delays forwarding and hides a slow hop. So they are used only while the connection is fast.

const (
	// defaultStripeRate, in bytes a second, exceeds what a gigabit link and a socket's buffer take in meterWindow.
	defaultStripeRate = 160 << 20
	meterWindow       = 250 * time.Millisecond
)

// meter measures one direction of a connection and its stripes. Its methods may be called concurrently.
type meter struct {
	bytes atomic.Int64 // So many have passed since the window began.

	mu    sync.Mutex // mu guards the fields below.
	began time.Time
	rate  float64 // The last window had so many bytes a second.
}

// add does nothing on nil.
func (m *meter) add(bytes int) {
	if m != nil {
		m.bytes.Add(int64(bytes))
	}
}

// reaches reports whether the last window had a rate.
func (m *meter) reaches(rate int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if age := time.Since(m.began); age >= meterWindow {
		m.rate, m.began = float64(m.bytes.Swap(0))/age.Seconds(), time.Now()
	}
	return m.rate >= float64(rate)
}
