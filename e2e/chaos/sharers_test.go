package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const sharedFiles = "shared"

// sharerScript appends to a common log, renames a file of its own, and counts under a lock, without ever syncing. It
// prints the number of rounds.
const sharerScript = `set -e
n=0
until [ -e enough ]; do
  echo line >>log
  echo $n >"new-$1"; mv "new-$1" "own-$1"
  flock counter sh -ec 'echo $(($(cat counter) + 1)) >counter'
  [ "$(cat "own-$1")" = $n ]
  n=$((n + 1))
done
echo $n`

// startSharers has two servers write to one file system. The function that it returns ends that,
// and checks that neither has seen an error or lost a change.
func (d *postgresDrill) startSharers(at ...*Server) (finish func()) {
	ctx := d.t.Context()
	dir := func(s *Server) string { return filepath.Join(s.Dir, sharedFiles) }
	run := func(s *Server, args ...string) {
		_, err := s.Atoll(ctx, args...)
		must(d.t, err)
	}
	d.atoll("fs", "create", sharedFiles, "--redundancy", "replicas=3")
	for _, s := range at {
		must(d.t, os.Mkdir(dir(s), 0o700))
		run(s, "mount", sharedFiles, dir(s))
	}
	_, err := shell(ctx, dir(at[0]), nil, "echo 0 >counter")
	must(d.t, err)
	type outcome struct {
		steps int
		err   error
	}
	outcomes := make(chan outcome, len(at))
	for _, s := range at {
		go func() {
			out, err := shell(ctx, dir(s), nil, sharerScript, s.Name)
			n, nerr := strconv.Atoi(strings.TrimSpace(string(out)))
			outcomes <- outcome{n, errors.Join(err, nerr)}
		}()
	}
	return func() {
		_, err := shell(ctx, dir(at[0]), nil, "touch enough")
		must(d.t, err)
		total := 0
		for range at {
			o := <-outcomes
			must(d.t, o.err)
			total += o.steps
		}
		got, err := shell(ctx, dir(at[0]), nil, "cat counter; grep -cx line log; wc -l <log")
		if must(d.t, err); string(got) != strings.Repeat(fmt.Sprintln(total), 3) {
			d.t.Errorf("after %d steps the counter and the log have %q", total, got)
		}
		d.t.Logf("%d steps of %d writers", total, len(at))
		for _, s := range at {
			run(s, "umount", dir(s))
		}
		d.atoll("fs", "check", sharedFiles)
	}
}
