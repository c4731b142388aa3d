package shares_test

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Debian's libnfs speaks NFS 4.0, and reclaims nothing after a server's restart. This is the part of NFS 4.1
// (RFC 8881) that a test of handles and locks needs.

const (
	opCommit, opGetFH, opLock, opLookup, opOpen, opPutFH, opPutRootFH, opRead, opWrite = 5, 10, 12, 15, 18, 22, 24, 25, 38
	opExchangeID, opCreateSession, opSequence, opReclaimComplete                       = 42, 43, 53, 58
)

// nfsError is a status of NFS 4.
type nfsError uint32

const errStale, errDelay, errDenied, errGrace nfsError = 70, 10008, 10010, 10013

func (e nfsError) Error() string { return fmt.Sprint("NFS status ", uint32(e)) }

// xdr encodes an int in 32 bits, a string with its length, and bytes as they are.
func xdr(values ...any) (b []byte) {
	for _, v := range values {
		switch v := v.(type) {
		case int:
			b = binary.BigEndian.AppendUint32(b, uint32(v))
		case uint64:
			b = binary.BigEndian.AppendUint64(b, v)
		case string:
			b = append(append(append(b, xdr(len(v))...), v...), make([]byte, -len(v)&3)...)
		case []byte:
			b = append(b, v...)
		}
	}
	return b
}

// opaque decodes a string.
func opaque(b []byte) string { return string(b[4 : 4+binary.BigEndian.Uint32(b)]) }

// nfsClient keeps its identity when it connects again. Its methods are for one goroutine, beside that of renew.
type nfsClient struct {
	host     *host
	name     string
	verifier []byte
	id       []byte
	server   string // This is the owner and scope that the server has given.

	mu       sync.Mutex
	conn     net.Conn
	session  []byte
	sequence int
	xid      int
}

// nfsFile is an open file.
type nfsFile struct {
	handle string
	state  []byte
}

// newNFSClient returns a client that renews its lease until the test ends.
func newNFSClient(h *host, name string) *nfsClient {
	c := &nfsClient{host: h, name: name, verifier: []byte(rand.Text()[:8])}
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for {
			select {
			case <-h.t.Context().Done():
				return
			case <-time.After(time.Second):
				_, _ = c.call() // The test's own calls report a lost session.
			}
		}
	})
	h.t.Cleanup(func() {
		c.disconnect()
		renewing.Wait()
	})
	return c
}

// dial connects from a privileged port of the client's host.
func (c *nfsClient) dial(address string) (conn net.Conn, err error) {
	namespace, err := os.Open("/proc/" + c.host.pid() + "/ns/net")
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	// The thread must outlive this call: hosts that it has started would end with it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer own.Close()
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	defer func() { must(c.host.t, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET)) }()
	for port := 700; ; port++ {
		dialer := net.Dialer{Timeout: time.Second, LocalAddr: &net.TCPAddr{Port: port}}
		if conn, err = dialer.Dial("tcp", address+":2049"); !errors.Is(err, unix.EADDRINUSE) || port == 1023 {
			return conn, err
		}
	}
}

func (c *nfsClient) disconnect() {
	if c.conn != nil {
		c.conn.Close() // This ends a renewal that waits for a dead server.
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session = nil
}

// connect makes a new session.
func (c *nfsClient) connect(address string) error {
	c.disconnect()
	conn, err := c.dial(address)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conn = conn
	r, err := c.compound(xdr(opExchangeID, c.verifier, c.name, 0, 0, 0))
	if err != nil {
		return err
	}
	owner := opaque(r[36:])
	c.id, c.server = r[8:16], owner+" "+opaque(r[36+len(xdr(owner)):])
	channel := xdr(0, 1<<20, 1<<20, 4096, 8, 1, 0)
	if r, err = c.compound(xdr(opCreateSession, c.id, r[16:20], 0, channel, channel, 0, 1, 0)); err == nil {
		c.session, c.sequence = r[8:24], 0
	}
	return err
}

// compound sends operations as root, and returns their results. The caller holds mu.
func (c *nfsClient) compound(ops ...[]byte) ([]byte, error) {
	const call, rpcVersion, program, version, procedure, authSys, lastFragment = 0, 2, 100003, 4, 1, 1, 1 << 31
	c.xid++
	request := xdr(c.xid, call, rpcVersion, program, version, procedure, authSys, string(xdr(0, c.name, 0, 0, 0)), 0, 0, "", 1, len(ops))
	for _, op := range ops {
		request = append(request, op...)
	}
	_ = c.conn.SetDeadline(time.Now().Add(patience)) // The write fails too.
	if _, err := c.conn.Write(xdr(lastFragment|len(request), request)); err != nil {
		return nil, err
	}
	var size uint32
	if err := binary.Read(c.conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	reply := make([]byte, size&^lastFragment)
	if _, err := io.ReadFull(c.conn, reply); err != nil {
		return nil, err
	}
	if len(reply) < 36 {
		return nil, fmt.Errorf("the server has refused the call: %x", reply)
	}
	if status := binary.BigEndian.Uint32(reply[24:]); status != 0 {
		return nil, nfsError(status)
	}
	return reply[36:], nil
}

// call runs operations in the session, and returns the result of the last. The others must return only a status.
func (c *nfsClient) call(ops ...[]byte) ([]byte, error) {
	const sequenceResult = 36
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.session == nil {
		return nil, net.ErrClosed
	}
	c.sequence++
	r, err := c.compound(append([][]byte{xdr(opSequence, c.session, c.sequence, 0, 0, 0)}, ops...)...)
	if err != nil {
		return nil, err
	}
	return r[8+sequenceResult+8*len(ops):], nil
}

// patiently repeats a call during the grace period.
func (c *nfsClient) patiently(ops ...[]byte) (r []byte, err error) {
	eventually(c.host.t, "the end of the grace period", func() error {
		if r, err = c.call(ops...); err == errGrace || err == errDelay {
			return err
		}
		return nil
	})
	return r, err
}

func (c *nfsClient) reclaimComplete() error {
	_, err := c.call(xdr(opReclaimComplete, 0))
	return err
}

// open opens or creates a file in the top directory of the share "photos".
func (c *nfsClient) open(name string) nfsFile {
	const readWrite, create, claimNull, modeBit = 3, 1, 0, 1 << 1
	c.host.t.Helper()
	root, share := xdr(opPutRootFH), xdr(opLookup, "photos")
	opened, err := c.patiently(root, share, xdr(opOpen, 0, readWrite, 0, c.id, "opener", create, 0, 2, 0, modeBit, string(xdr(0o644)), claimNull, name))
	must(c.host.t, err)
	handle, err := c.call(root, share, xdr(opLookup, name), xdr(opGetFH))
	must(c.host.t, err)
	return nfsFile{opaque(handle), opened[:16]}
}

// reclaim opens and locks a file again at a new server.
func (c *nfsClient) reclaim(f *nfsFile) error {
	const readWrite, claimPrevious = 3, 1
	opened, err := c.call(xdr(opPutFH, f.handle), xdr(opOpen, 0, readWrite, 0, c.id, "opener", 0, claimPrevious, 0))
	if err != nil {
		return fmt.Errorf("reclaim an open file: %w", err)
	}
	f.state = opened[:16]
	_, err = c.call(xdr(opPutFH, f.handle), c.lockOp(*f, 1))
	return err
}

func (c *nfsClient) lockOp(f nfsFile, reclaim int) []byte {
	const writeLock, newOwner = 2, 1
	return xdr(opLock, writeLock, reclaim, uint64(0), uint64(100), newOwner, 0, f.state, 0, c.id, "locker")
}

func (c *nfsClient) lock(f nfsFile) error {
	_, err := c.patiently(xdr(opPutFH, f.handle), c.lockOp(f, 0))
	return err
}

// write writes to the server's cache, and returns its verifier.
func (c *nfsClient) write(f nfsFile, offset int, data string) (verifier string) {
	c.host.t.Helper()
	r, err := c.patiently(xdr(opPutFH, f.handle), xdr(opWrite, f.state, uint64(offset), 0, data))
	must(c.host.t, err)
	return string(r[8:16])
}

func (c *nfsClient) commit(f nfsFile) (verifier string) {
	c.host.t.Helper()
	r, err := c.patiently(xdr(opPutFH, f.handle), xdr(opCommit, uint64(0), 0))
	must(c.host.t, err)
	return string(r[:8])
}

// read needs only the handle.
func (c *nfsClient) read(f nfsFile) (string, error) {
	r, err := c.patiently(xdr(opPutFH, f.handle), xdr(opRead, make([]byte, 16), uint64(0), 4096))
	if err != nil {
		return "", err
	}
	return opaque(r[4:]), nil
}
