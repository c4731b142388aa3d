package mimei

import (
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// danglingLink is a file system whose only entry is "link", which points three levels down.
type danglingLink struct{ Files }

func (danglingLink) Attr(uint64) (files.Attr, error) { return files.Attr{}, nil }
func (danglingLink) Readlink(uint64) (string, error) { return "a/b/c", nil }

func (danglingLink) Lookup(_ uint64, name string) (a files.Attr, err error) {
	if name != "link" {
		return a, files.ErrNotExist
	}
	a.Mode = unix.S_IFLNK
	return a, nil
}

func TestFindNamesWhatIsMissing(t *testing.T) {
	for path, want := range map[string]string{"/link": "/link", "/link/x/y": "/link/x/y", "/x/y": "/x"} {
		_, err := tree{danglingLink{}}.find(path)
		if err == nil || convert(err).Code != mimei.ErrNotExist || !strings.Contains(err.Error(), strconv.Quote(want)) {
			t.Errorf("%s: got %v, want that %s is missing", path, err, want)
		}
	}
}
