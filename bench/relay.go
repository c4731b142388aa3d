package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxPacket is close to the MTU of loopback. Small packets would make the relay the limit.
	maxPacket = 65535
	// maxQueued limits the packets in the relay. Further packets wait in their devices.
	maxQueued = 2048
)

// relay connects namespaces, and holds each IP packet between them for a time. Unlike
// netem it needs nothing that small kernels lack, and unlike a proxy it lets TCP see the delay.
type relay struct {
	hosts   []*namespace
	delay   atomic.Int64 // delay is the one-way delay in nanoseconds.
	stopped atomic.Bool
	done    chan error
}

// packet is an IP packet that awaits delivery.
type packet struct {
	to   *namespace
	due  time.Time
	data []byte
}

// startRelay makes three hosts and connects them.
func startRelay() (*relay, error) {
	r := &relay{}
	for i := range byte(3) {
		host, err := newNamespace(netip.AddrFrom4([4]byte{10, 78, 0, i + 1}))
		if err != nil {
			return nil, errors.Join(err, r.close())
		}
		r.hosts = append(r.hosts, host)
	}
	r.done = make(chan error, 1)
	go func() { r.done <- onOwnThread(r.forward) }()
	return r, nil
}

func (r *relay) close() (err error) {
	r.stopped.Store(true)
	if r.done != nil {
		err = <-r.done
	}
	for _, host := range r.hosts {
		err = errors.Join(err, host.close())
	}
	return err
}

// forward moves packets until the relay is closed. It waits in ppoll, because
// Go's timers can be a millisecond late.
func (r *relay) forward() error {
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("relay: set the timer slack: %w", err)
	}
	var devices []unix.PollFd
	for _, host := range r.hosts {
		devices = append(devices, unix.PollFd{Fd: int32(host.tun), Events: unix.POLLIN})
	}
	var queue []packet
	var free [][]byte
	for !r.stopped.Load() {
		for ; len(queue) > 0 && !time.Now().Before(queue[0].due); queue = queue[1:] {
			if _, err := unix.Write(queue[0].to.tun, queue[0].data); err != nil {
				return fmt.Errorf("relay: deliver a packet: %w", err)
			}
			free = append(free, queue[0].data[:maxPacket])
		}
		wait, watched := 100*time.Millisecond, devices
		if len(queue) > 0 {
			wait = max(time.Until(queue[0].due), 0)
		}
		if len(queue) >= maxQueued {
			watched = nil
		}
		timeout := unix.NsecToTimespec(int64(wait))
		if _, err := unix.Ppoll(watched, &timeout, nil); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("relay: wait: %w", err)
		}
		for _, device := range watched {
			for device.Revents != 0 && len(queue) < maxQueued {
				if len(free) == 0 {
					free = append(free, make([]byte, maxPacket))
				}
				buffer := free[len(free)-1]
				n, err := unix.Read(int(device.Fd), buffer)
				if errors.Is(err, unix.EAGAIN) {
					break
				} else if err != nil {
					return fmt.Errorf("relay: take a packet: %w", err)
				}
				if to := r.destination(buffer[:n]); to != nil {
					queue = append(queue, packet{to, time.Now().Add(time.Duration(r.delay.Load())), buffer[:n]})
					free = free[:len(free)-1]
				}
			}
		}
	}
	return nil
}

// destination returns the host that an IPv4 packet is for, or nil.
func (r *relay) destination(data []byte) *namespace {
	if len(data) < 20 || data[0]>>4 != 4 {
		return nil
	}
	for _, host := range r.hosts {
		if host.address == netip.AddrFrom4([4]byte(data[16:20])) {
			return host
		}
	}
	return nil
}

// roundTrip sets the delay, and returns the median time of a datagram from the first host
// to the second and back.
func (r *relay) roundTrip(delay time.Duration) (time.Duration, error) {
	r.delay.Store(int64(delay))
	var ends [2]net.PacketConn
	for i := range ends {
		err := r.hosts[i].within(func() (err error) {
			ends[i], err = net.ListenPacket("udp4", r.hosts[i].ip()+":0")
			return err
		})
		if err != nil {
			return 0, err
		}
		defer ends[i].Close()
		if err := ends[i].SetDeadline(time.Now().Add(time.Minute)); err != nil {
			return 0, err
		}
	}
	trips, data := histogram{}, make([]byte, 1)
	for range 200 {
		start := time.Now()
		for i, from := range ends {
			_, err := from.WriteTo(data, ends[1-i].LocalAddr())
			if err == nil {
				_, _, err = ends[1-i].ReadFrom(data)
			}
			if err != nil {
				return 0, fmt.Errorf("measure the round trip: %w", err)
			}
		}
		trips[time.Since(start)]++
	}
	return trips.percentile(500), nil
}
