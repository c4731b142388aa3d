package tiertest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// SlotsVariable names a directory with one file "slot.N" for each test that may run servers at a time.
// scripts/test.sh makes one for each run. Without it there is no limit.
const SlotsVariable = "ATOLL_CLUSTER_SLOTS"

const slotPoll = 20 * time.Millisecond

// maxSlotWait is far longer than a test keeps a slot.
func maxSlotWait() time.Duration {
	if FullSize() {
		return 3 * time.Hour
	}
	return 15 * time.Minute
}

// runSlots reads its variable before the tests begin, so that "go test" can reuse results of another run.
var runSlots = &slots{dir: os.Getenv(SlotsVariable)}

// Cluster waits until the run has a free slot for a test that starts servers, and keeps it until the test ends.
// The test's further clusters share that slot, and so do its subtests from then on. Call it after t.Parallel.
//
// The directories of t.TempDir are then removed only after the servers have stopped. Those of a subtest are
// removed earlier, so a directory that a server keeps writing to, such as a remote, must come from t itself.
func Cluster(t testing.TB) {
	t.Helper()
	runSlots.hold(t, t.Name())
}

// slots is a semaphore across processes. A slot is a file lock, so a process that dies releases it.
type slots struct {
	dir     string
	holders sync.Map // It maps a test's name to its *holder.
}

// holder counts the users of one test's slot.
type holder struct {
	sync.Mutex
	users int
	slot  *os.File
}

// holderOf returns the holder of the nearest enclosing test that has asked for a slot, or else a new one for this test.
func (s *slots) holderOf(name string) *holder {
	for test, nested := name, true; nested; test, _, nested = strings.CutLast(test, "/") {
		if h, found := s.holders.Load(test); found {
			return h.(*holder)
		}
	}
	h, _ := s.holders.LoadOrStore(name, new(holder))
	return h.(*holder)
}

func (s *slots) hold(t testing.TB, name string) {
	t.Helper()
	t.TempDir() // Only the first call registers a removal, and cleanups run in reverse order.
	if s.dir == "" {
		return
	}
	h := s.holderOf(name)
	h.Lock()
	defer h.Unlock()
	if h.users == 0 {
		begun := time.Now()
		slot, err := s.acquire()
		if err != nil {
			t.Fatalf("wait for a cluster slot: %v", err)
		}
		h.slot = slot
		t.Logf("waited %.1f s for a cluster slot", time.Since(begun).Seconds())
	}
	h.users++
	t.Cleanup(h.release)
}

func (h *holder) release() {
	h.Lock()
	defer h.Unlock()
	h.users--
	if h.users == 0 {
		h.slot.Close()
	}
}

// acquire locks the directory first, so that a process cannot take back a slot for which another waits.
func (s *slots) acquire() (*os.File, error) {
	files, err := filepath.Glob(filepath.Join(s.dir, "slot.*"))
	if err != nil || len(files) == 0 {
		return nil, fmt.Errorf("%s has no slots", s.dir)
	}
	deadline := time.Now().Add(maxSlotWait())
	queue, err := lockAny(deadline, s.dir)
	if err != nil {
		return nil, err
	}
	defer queue.Close()
	return lockAny(deadline, files...)
}

// lockAny waits for the lock of one of the files. Closing the result releases it.
func lockAny(deadline time.Time, paths ...string) (*os.File, error) {
	for time.Now().Before(deadline) {
		for _, path := range paths {
			f, err := os.Open(path)
			if err != nil {
				return nil, err
			}
			err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
			if err == nil {
				return f, nil
			}
			f.Close()
			if !errors.Is(err, syscall.EWOULDBLOCK) {
				return nil, fmt.Errorf("lock %s: %w", path, err)
			}
		}
		time.Sleep(slotPoll)
	}
	return nil, fmt.Errorf("none was free for %v; a test may hold one while it waits in t.Parallel", maxSlotWait())
}
