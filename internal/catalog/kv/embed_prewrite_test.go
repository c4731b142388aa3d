package kv

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLogIsPrewrittenAheadOfItsEnd(t *testing.T) {
	const size = 16 * logAhead
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	check(os.WriteFile(filepath.Join(dir, "0-0.wal"), []byte("an earlier file"), 0o600))
	f, err := os.Create(filepath.Join(dir, "1-9.wal"))
	check(err)
	defer f.Close()
	check(f.Truncate(size))
	// logUpTo returns how far the file is written afterwards.
	logUpTo := func(end int64) int64 {
		_, err := f.WriteAt(bytes.Repeat([]byte{7}, int(end)), 0)
		check(err)
		check(prewriteLog(dir))
		written, err := f.Seek(0, unix.SEEK_HOLE)
		check(err)
		if written < end+logAhead/2 || written == size {
			t.Fatalf("a log of %d bytes is written up to %d", end, written)
		}
		return written
	}
	first := logUpTo(10_000)
	if again := logUpTo(20_000); again != first {
		t.Errorf("written up to %d, although %d was enough", again, first)
	}
	end := first - 100
	logUpTo(end)
	got, err := os.ReadFile(f.Name())
	check(err)
	if !bytes.Equal(got, append(bytes.Repeat([]byte{7}, int(end)), make([]byte, size-end)...)) {
		t.Error("the log has changed")
	}
}
