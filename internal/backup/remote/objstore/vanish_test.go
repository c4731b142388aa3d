package objstore_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A share that is not mounted must look neither empty nor writable.
func TestVanishedDirectory(t *testing.T) {
	for _, how := range []string{"missing", "empty mount point", "dangling link"} {
		t.Run(how, func(t *testing.T) {
			ctx, root := t.Context(), filepath.Join(t.TempDir(), "root")
			store, share := open(t, objstore.Config{Address: root}), root
			if how == "dangling link" {
				share = t.TempDir()
				if err := errors.Join(os.Mkdir(root, 0o700), os.Symlink(share, root+"/a")); err != nil {
					t.Fatal(err)
				}
			}
			err := errors.Join(store.Put(ctx, "a/b/c", []byte("x")), os.Rename(share, share+"-away"))
			if how == "empty mount point" {
				err = errors.Join(err, os.Mkdir(share, 0o700))
			}
			if err != nil {
				t.Fatal(err)
			}
			_, _, err = store.Get(ctx, "a/b/c", 0, make([]byte, 1))
			for op, err := range map[string]error{
				"get":      err,
				"list":     store.List(ctx, "a/b/", "", func(objstore.Object) bool { return true }),
				"list all": store.List(ctx, "", "", func(objstore.Object) bool { return true }),
				"delete":   store.Delete(ctx, "a/b/c"),
				"put":      store.Put(ctx, "a/b/d", nil),
			} {
				if !errors.Is(err, atoll.ErrUnavailable) {
					t.Errorf("%s: %v", op, err)
				}
			}
			if left, _ := os.ReadDir(share); len(left) > 0 {
				t.Fatalf("written beside the share: %v", left)
			}
			if err := errors.Join(os.RemoveAll(share), os.Rename(share+"-away", share)); err != nil {
				t.Fatal(err)
			}
			if _, _, err := store.Get(ctx, "a/b/c", 0, make([]byte, 1)); err != nil {
				t.Errorf("after its return: %v", err)
			}
		})
	}
}
