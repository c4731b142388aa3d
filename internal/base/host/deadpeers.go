//go:build linux

package host

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Linux sends no keepalive while a connection has data to deliver, and retransmits for a quarter of
// an hour. TCP_USER_TIMEOUT would shorten that, but it also ends the connection of a live peer that
// does not read. So a peer counts as dead only if its kernel has stopped acknowledging.

// ProbePeer has the kernel probe a silent peer often enough for DisconnectDeadPeers. It does nothing
// for connections other than TCP.
func ProbePeer(c net.Conn) {
	if tcp, ok := c.(*net.TCPConn); ok {
		// The call fails only for a connection that has ended.
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 3 * time.Second, Count: 5})
		LimitBackoff(tcp)
	}
}

// DisconnectDeadPeers shuts down this process's connections that were accepted at one of the given
// addresses and whose peer has acknowledged nothing for the given time. It returns those peers.
// It goes through all descriptors, because gateways move sockets out of their net.Conn.
func DisconnectDeadPeers(listeners []net.Addr, silence time.Duration) (peers []netip.AddrPort, err error) {
	dir, err := os.Open("/proc/self/fd")
	if err != nil {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	due := func(fd int) bool { return peerIsDead(fd, silence) && acceptedAt(fd, listeners) }
	for _, name := range names {
		fd, err := strconv.Atoi(name)
		if err != nil || !due(fd) {
			continue
		}
		// The number can go to another socket at any time, so only a duplicate is safe to act on.
		if fd, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err != nil {
			continue
		}
		if peer, err := unix.Getpeername(fd); err == nil && due(fd) && abortSocket(fd) == nil {
			peers = append(peers, addrPortOf(peer))
		}
		_ = unix.Close(fd)
	}
	return peers, nil
}

// peerIsDead reports whether fd is a TCP socket whose peer is silent although it was asked repeatedly.
func peerIsDead(fd int, silence time.Duration) bool {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return false
	}
	unanswered := int(info.Retransmits) + int(info.Probes)
	silent := time.Duration(min(info.Last_ack_recv, info.Last_data_recv)) * time.Millisecond
	return unanswered >= backedOff && silent >= silence
}

func acceptedAt(fd int, listeners []net.Addr) bool {
	name, err := unix.Getsockname(fd)
	if err != nil {
		return false
	}
	local := addrPortOf(name)
	return slices.ContainsFunc(listeners, func(a net.Addr) bool {
		l, ok := a.(*net.TCPAddr)
		samePort := ok && l.Port == int(local.Port())
		return samePort && (l.IP.IsUnspecified() || l.IP.Equal(local.Addr().AsSlice()))
	})
}

func addrPortOf(a unix.Sockaddr) netip.AddrPort {
	switch a := a.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}

// abortSocket wakes the socket's readers and writers, and has its close discard unsent data.
func abortSocket(fd int) error {
	if err := unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}); err != nil {
		return err
	}
	return unix.Shutdown(fd, unix.SHUT_RDWR)
}
