// Runtests builds and runs the tests. scripts/test.sh starts it at the root of the tree.
//
//	runtests [-run REGEXP] [-list] [-record] SUITE [PACKAGE...]
//	runtests check             fails if a test is in no shard; warns of a group over its time, and fails from 125 %
//	runtests runtime [-race]   prints the archive of the runtime for tests in virtual time
//
// Each job of package testplan gets a process of its own, so that its cost can be measured. These are the suites:
//
//	quick      "make test"
//	extended   all other tests, without the race detector
//	ci         what CI adds to "quick": the group "ci", the shard in .ci/shard, and tests whose subject has changed
//	1 to 4     one shard
//	all        every job
//	tests      every job but those of the race detector
//	new        the jobs that the table lacks
//	standard   all tests but those with the mark tiertest.Extended
//	long       all tests at their full size
//	short      the short tests
//	race       the short tests under the race detector
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/atollstore/atoll/internal/testing/sim/overlay"
	"github.com/atollstore/atoll/internal/testing/testplan"
)

// options are the command line of a run.
type options struct {
	suite, run   string
	packages     []string
	list, record bool
}

func main() {
	var o options
	flag.StringVar(&o.run, "run", "", "run only the tests that match, as for \"go test\"")
	flag.BoolVar(&o.list, "list", false, "print the jobs instead of running them")
	flag.BoolVar(&o.record, "record", false, "write the costs of the jobs that pass into "+testplan.TableFile)
	flag.Parse()
	o.suite = "quick"
	if flag.NArg() > 0 {
		o.suite, o.packages = flag.Arg(0), flag.Args()[1:]
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program immediately.
	err := dispatch(ctx, o)
	stop()
	if err != nil {
		if !errors.Is(err, errFailed) {
			fmt.Fprintln(os.Stderr, "runtests:", err)
		}
		os.Exit(1)
	}
}

func dispatch(ctx context.Context, o options) error {
	if o.suite == "runtime" {
		archive, err := virtualRuntime(o.packages...)
		fmt.Println(archive)
		return err
	}
	plan, err := testplan.Load(os.DirFS("."))
	if err != nil {
		return err
	}
	if o.suite == "check" {
		warnings, err := plan.Check()
		for _, text := range warnings {
			fmt.Fprintln(os.Stderr, "runtests: warning:", text)
		}
		return err
	}
	if o.record && slices.Contains([]string{"short", "long", "race"}, o.suite) {
		return fmt.Errorf("-record: the suite %q does not run the table's jobs", o.suite)
	}
	s, err := selectSuite(plan, o)
	if err != nil {
		return err
	}
	if o.list {
		s.print(os.Stdout)
		return nil
	}
	costs, err := runSuite(ctx, s, o)
	if o.record && ctx.Err() == nil {
		plan.Record(costs)
		err = errors.Join(err, os.WriteFile(testplan.TableFile, plan.Table(), 0o666))
	}
	return err
}

// virtualRuntime returns the archive that scripts/toolexec.sh links in place of package runtime.
func virtualRuntime(flags ...string) (string, error) {
	return overlay.Runtime([]overlay.Patch{overlay.IdleMutexes}, flags...)
}
