package listen

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// socketInfo is what the kernel reports about one end of a TCP connection.
type socketInfo struct {
	state      uint8
	uid, inode uint32
}

// held reports whether a process has the socket open and has connected it. The kernel gives user 0 to a socket that
// is closed, and answers with a listener if it finds no connection.
func (s socketInfo) held() bool {
	connected := s.state == unix.BPF_TCP_ESTABLISHED || s.state == unix.BPF_TCP_FIN_WAIT1 || s.state == unix.BPF_TCP_FIN_WAIT2
	return connected && s.inode != 0
}

var errNoPeer = errors.New("no process on this machine holds the other end")

// peerUID returns the user who owns the other end of a TCP connection within this machine.
func peerUID(c net.Conn) (uint32, error) {
	tcp := tcpConnOf(c)
	if tcp == nil {
		return 0, fmt.Errorf("a %T has no socket", c)
	}
	own, peer := addrPort(tcp.LocalAddr()), addrPort(tcp.RemoteAddr())
	s, err := diagnoseSocket(peer, own)
	if errors.Is(err, errNoPeer) && isConnected(tcp) {
		if _, err := diagnoseSocket(own, peer); err != nil { // The kernel does not find this end either.
			return 0, errors.New("the kernel lacks the module tcp_diag")
		}
	}
	switch {
	case err != nil:
		return 0, err
	case !s.held() || !isConnected(tcp): // After a reset, another user's connection can have the same addresses.
		return 0, errNoPeer
	case s.uid == unmappedUID():
		return 0, errors.New("it is outside the server's user namespace")
	}
	return s.uid, nil
}

func tcpConnOf(c net.Conn) *net.TCPConn {
	for {
		wrapper, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			tcp, _ := c.(*net.TCPConn)
			return tcp
		}
		c = wrapper.NetConn()
	}
}

func addrPort(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
}

func isConnected(c *net.TCPConn) (connected bool) {
	raw, err := c.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			_, err := unix.Getpeername(int(fd))
			connected = err == nil
		})
	}
	return err == nil && connected
}

// unmappedUID is the ID by which the server sees all users that its user namespace lacks, or -1 if that lacks none.
var unmappedUID = sync.OnceValue(func() uint32 {
	const all, usual = "4294967295", 65534
	if ranges, err := os.ReadFile("/proc/self/uid_map"); err != nil || strings.Contains(string(ranges), all) {
		return ^uint32(0)
	}
	text, _ := os.ReadFile("/proc/sys/kernel/overflowuid") // An empty text does not parse.
	if uid, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32); err == nil {
		return uint32(uid)
	}
	return usual
})

// These are inet_diag_sockid, inet_diag_req_v2 and inet_diag_msg of sock_diag(7), the last two with their headers.
type (
	diagID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header                          unix.NlMsghdr
		Family, Protocol, Extensions, _ uint8
		States                          uint32
		ID                              diagID
	}
	diagReply struct {
		Header                                unix.NlMsghdr
		Family, State, Timer, Retransmissions uint8
		ID                                    diagID
		Expires, Received, Unsent, UID, Inode uint32
	}
)

// diagnoseSocket looks one socket up in the kernel's hash table, which takes equally long however many there are.
func diagnoseSocket(local, remote netip.AddrPort) (socketInfo, error) {
	const anyCookie = ^uint64(0)
	q := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: ^uint32(0), ID: diagID{Cookie: anyCookie}}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Is4() { // This also finds an IPv6 socket with a mapped address.
		q.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(q.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(q.ID.RemotePort[:], remote.Port())
	copy(q.ID.Local[:], local.Addr().AsSlice())
	copy(q.ID.Remote[:], remote.Addr().AsSlice())
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return socketInfo{}, err
	}
	answer, err := askSockDiag(request)
	if err != nil {
		return socketInfo{}, fmt.Errorf("sock_diag: %w", err)
	}
	var r diagReply
	if _, err := binary.Decode(answer, binary.NativeEndian, &r); err != nil || r.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socketInfo{}, errNoPeer
	}
	return socketInfo{state: r.State, uid: r.UID, inode: r.Inode}, nil
}

// askSockDiag does not wait, since the kernel answers within the call that sends the request.
func askSockDiag(request []byte) ([]byte, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	if err := unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, err
	}
	answer := make([]byte, binary.Size(diagReply{})) // The attributes that follow are cut off.
	n, err := unix.Read(fd, answer)
	return answer[:max(n, 0)], err
}
