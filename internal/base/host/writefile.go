package host

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// WriteFile is ReplaceFile for a text that only its owner may read.
func WriteFile(path string, text []byte) error {
	return ReplaceFile(path, bytes.NewReader(text), 0o600)
}

// ReplaceFile replaces a file atomically and durably. The file must have one writer at a time, because the temporary
// name is fixed, so that crashes leave one such file at most.
func ReplaceFile(path string, content io.Reader, mode os.FileMode) error {
	f, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, mode)
	if err == nil {
		err = fillAndRename(f, content, path)
	}
	if err != nil {
		_ = os.Remove(path + ".tmp") // The write's error is the one to report.
		return err
	}
	return SyncName(path)
}

// WriteUserFile is ReplaceFile for a directory that a user has chosen. Others may write there, also to the same file,
// so the temporary name is random. If the directory cannot be synced, a crash may bring the old file back.
func WriteUserFile(path string, text []byte, mode os.FileMode) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	_ = f.Chmod(mode) // FAT has no modes. After a failure, the file has the most private one.
	if err := fillAndRename(f, bytes.NewReader(text), path); err != nil {
		_ = os.Remove(f.Name()) // The write's error is the one to report.
		return err
	}
	if err := SyncName(path); !CannotSync(err) {
		return err
	}
	return nil
}

// fillAndRename closes f, and gives it its final name once its content is durable.
func fillAndRename(f *os.File, content io.Reader, path string) error {
	_, err := io.Copy(f, content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// SyncName makes a file's entry in its directory durable.
func SyncName(path string) error {
	if runtime.GOOS == "windows" { // It refuses to flush a directory that is open for reading.
		return nil
	}
	return SyncPath(filepath.Dir(path))
}

// SyncPath flushes a file, a device or the names in a directory.
func SyncPath(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// CannotSync reports whether a directory's sync failed because the user may not read it, or its file system has no sync.
func CannotSync(err error) bool {
	return errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EROFS)
}
