package hosttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestAwaitForks(t *testing.T) {
	for range 2 { // The second round uses a replaced pipe.
		done := filepath.Join(t.TempDir(), "done")
		child := exec.Command("sh", "-c", `sleep 0.1; : >"$0"`, done)
		child.ExtraFiles = []*os.File{forks.writer} // It holds the pipe like a child that has only forked.
		err := child.Start()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = child.Wait() })
		err = AwaitForks()
		if err == nil {
			_, err = os.Stat(done)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
