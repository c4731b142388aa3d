package member

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"
	"time"
)

func TestBackupsAreLimited(t *testing.T) {
	h := &Home{dir: t.TempDir()}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := h.addBackup(func(*os.File) error { return io.ErrShortWrite }); !errors.Is(err, io.ErrShortWrite) {
		t.Fatalf("a failed write: %v", err)
	}
	if left, err := os.ReadDir(h.Path(backupsDir)); err != nil || len(left) > 0 {
		t.Fatalf("a failed write left %v: %v", left, err)
	}
	newest, err := h.addBackup(func(*os.File) error { return nil })
	check(err)
	all, foreign := []string{newest}, h.Path(backupsDir, "by-hand.meta")
	check(os.WriteFile(foreign, nil, 0o600))
	for day := 1; day < 2*backupsKept; day++ {
		all = append(all, h.Path(backupsDir, time.Now().UTC().AddDate(0, 0, -day).Format(backupName)))
		check(os.WriteFile(all[day], nil, 0o600))
	}
	check(h.pruneBackups(newest))
	if got := h.backups(); !slices.Equal(got, all[:backupsKept]) {
		t.Errorf("kept by count: %v", got)
	}
	check(os.Truncate(newest, backupsBytes+1))
	check(h.pruneBackups(newest))
	if got := h.backups(); !slices.Equal(got, all[:1]) {
		t.Errorf("kept by size: %v", got)
	}
	_, err = os.Stat(foreign)
	check(err)
}
