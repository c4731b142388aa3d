// Package dist tests what "make dist" builds, outside the checkout and as its users
// install it. "make test-dist" runs these tests; without ATOLL_DIST, the directory of
// the artefacts, they are skipped.
//
// Packages are installed on test hosts: clean Debian roots that boot systemd in
// namespaces and a cgroup of their own. A host's only network is a bridge to the other
// hosts of its test, and all that it writes vanishes with it.
package dist
