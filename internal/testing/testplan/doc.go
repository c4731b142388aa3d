// Package testplan decides which tests each command runs. It reads the source and three files, and never a clock
// or a random number, so a commit always runs the same tests.
//
// The table .ci/tests.tsv divides all tests into jobs. A job is one process: a slow test, the other tests of a
// package, or a package's short tests under the race detector. Each row gives a job's group and what it costs:
//
//	group  cpu   wall  package          test
//	test   2.1   3.0   e2e              TestManual   "make test" runs it
//	ci     30.5  61.0  e2e              TestUpgrade  every run of CI adds it
//	2      12.0  40.2  e2e              TestMirror   CI adds it when .ci/shard says 2, or when its subject has changed
//	test   0.4   0.3   internal/medium  (others)     the package's tests that have no row
//	1      45.0  31.0  internal/medium  (race)
//
// A test's subject is its own directory, and the paths that .ci/subjects gives for its file.
package testplan
