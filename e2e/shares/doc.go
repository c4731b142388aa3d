// Package shares follows the manual's pages about NFS, SMB and iSCSI, with the units of deploy/shares and real clients.
//
// A test host boots systemd from an overlay of this machine's /usr and /etc, in namespaces and a cgroup of its own. Its only
// network is a bridge to the other hosts of its test. A page's shell block runs on the hosts that its first line names.
//
// "make suites-shares" runs other projects' suites, and a machine that is cut off from its cluster.
// "make suites-nfs" runs Linux's own NFS client, in a QEMU guest on the same bridge.
package shares
