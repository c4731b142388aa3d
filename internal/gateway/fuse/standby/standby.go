// Package standby is what the holder of a mount does while its server is alive: it writes the server's notices to the
// kernel, and waits for the server's end.
//
// Every mount has such a process, and initializing all packages of the program would cost each of them 6 MB. So a
// standby waits in this package's init, and the other packages are initialized only once the server has died. Go
// initializes a package as soon as its imports are ready, in the order of import paths. This one therefore imports only
// the most basic ones.
package standby

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// Socket and Device are the descriptors of the connection to the server and of /dev/fuse.
	Socket, Device = 4, 5
	// Header is the size of the call's number, with which each packet on Socket begins. A notice follows it, and in the
	// answer an error number of four bytes, in little-endian order.
	Header = 8
	// maxPacket holds a notice with the longest name.
	maxPacket = 4096
	// dyingWait is how long a killed server may take to exit. One of its threads may wait for its own
	// mount, which then has to end.
	dyingWait = 10 * time.Second

	variable = "ATOLL_STANDBY"
)

// Environment returns the variables that make a new process a standby, and keep its runtime small.
func Environment() []string { return []string{variable + "=1", "GOMAXPROCS=1", "GOGC=25"} }

func init() {
	if os.Getenv(variable) != "" {
		Wait()
	}
}

// Wait serves the server's notices until that has died. It reports whether the server has exited, which is false for one
// that was killed and hangs. Later calls return the same result immediately.
func Wait() (exited bool) { return wait() }

var wait = sync.OnceValue(func() bool {
	fd, err := syscall.Dup(Socket)
	if err != nil || syscall.SetNonblock(fd, true) != nil {
		return false
	}
	socket, server, alive := os.NewFile(uintptr(fd), "server"), os.Getppid(), time.Now()
	for buf := make([]byte, maxPacket); socket.SetReadDeadline(time.Now().Add(time.Second)) == nil; {
		n, err := socket.Read(buf)
		switch {
		case err == nil && n >= Header:
			alive = time.Now()
			go writeNotice(socket, append([]byte(nil), buf[:n]...))
		case !os.IsTimeout(err):
			return true
		case !dying(server):
			alive = time.Now()
		case time.Since(alive) > dyingWait:
			return false
		}
	}
	return false
})

// writeNotice gives the kernel the notice in a packet, and answers the server.
func writeNotice(socket *os.File, packet []byte) {
	errno := syscall.EINTR
	for errno == syscall.EINTR {
		_, err := syscall.Write(Device, packet[Header:])
		errno, _ = err.(syscall.Errno)
	}
	_, _ = socket.Write(append(packet[:Header], byte(errno), byte(errno>>8), 0, 0)) // The server may have died.
}

// dying reports whether a process has been killed or has begun to exit.
func dying(pid int) bool {
	const flagsField, signalsField, exiting = 6, 28, 4 // Fields count from after the name; 4 is PF_EXITING.
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	text := string(stat)
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) <= signalsField {
		return false
	}
	flags, _ := strconv.ParseUint(fields[flagsField], 10, 64)
	pending, _ := strconv.ParseUint(fields[signalsField], 10, 64)
	return flags&exiting != 0 || pending&(1<<(syscall.SIGKILL-1)) != 0
}
