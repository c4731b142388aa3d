package member

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Another controller is asked only while nothing has been written.
func TestBrokenBackupIsNotContinued(t *testing.T) {
	for _, part := range []string{"", "part"} {
		var file strings.Builder
		err := copyBackup(&file, func(yield func(*atollv1.BackupClusterResponse, error) bool) {
			if part == "" || yield(&atollv1.BackupClusterResponse{Data: []byte(part)}, nil) {
				yield(nil, atoll.ErrUnreachable)
			}
		})
		if err == nil || Unreached(err) != (part == "") || file.String() != part {
			t.Errorf("after %q: wrote %q: %v", part, file.String(), err)
		}
	}
}
