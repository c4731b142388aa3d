package hosttest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// maxForkWait is long because a child that closes a file of a mount waits for that mount's failover.
const maxForkWait = 30 * time.Second

// forks has a pipe whose writing end every child inherits, and closes when it runs its program. That end
// keeps the low descriptor number that it gets at start, because Linux releases the lowest one last.
var forks struct {
	sync.Mutex
	reader, writer *os.File
	err            error
}

func init() { forks.reader, forks.writer, forks.err = os.Pipe() }

// AwaitForks waits until all children of this process run their programs. Before that, a child has a copy of
// every descriptor, and so holds the ports and file locks of a server that has stopped in the meantime.
func AwaitForks() error {
	forks.Lock()
	defer forks.Unlock()
	if forks.err != nil {
		return forks.err
	}
	inherited, err := replaceForkPipe()
	if err != nil {
		return err
	}
	defer inherited.Close()
	err = inherited.SetReadDeadline(time.Now().Add(maxForkWait))
	if err == nil {
		_, err = io.ReadAll(inherited)
	}
	if err != nil {
		return fmt.Errorf("wait for forked children to run their programs: %w", err)
	}
	return nil
}

// replaceForkPipe returns the reading end of the old pipe, which only children can keep open now.
func replaceForkPipe() (*os.File, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	err = syscall.Dup3(int(writer.Fd()), int(forks.writer.Fd()), syscall.O_CLOEXEC)
	if err != nil {
		return nil, errors.Join(err, reader.Close())
	}
	old := forks.reader
	forks.reader = reader
	return old, nil
}
