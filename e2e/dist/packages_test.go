package dist_test

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// installed lists what "make install" and the packages put below their prefix, but for the
// mount helpers and zsh's completion, whose places differ.
var installed = []string{
	"bin/atoll", "lib/systemd/system/atoll.service", "share/atoll/atoll.toml", "share/atoll/prometheus/alerts.yml",
	"lib/systemd/system/atoll-nfs@.service", "share/atoll/shares/share.sh",
	"share/man/man1/atoll.1", "share/man/man1/atoll-volume-create.1", "share/doc/atoll/copyright",
	"share/bash-completion/completions/atoll", "share/fish/vendor_completions.d/atoll.fish",
}

// checkTree looks for the installed files. Man pages may be compressed.
func checkTree(t *testing.T, prefix string, more ...string) {
	t.Helper()
	for _, name := range append(more, installed...) {
		info, err := os.Stat(filepath.Join(prefix, name))
		if err != nil && strings.HasSuffix(name, ".1") {
			info, err = os.Stat(filepath.Join(prefix, name+".gz"))
		}
		if err != nil || info.Size() == 0 || info.Mode()&0o026 != 0o004 {
			t.Errorf("%s is missing, empty or has a wrong mode: %v, %v", name, info, err)
		}
	}
}

// checkVersion runs "atoll version" of a binary from "make dist".
func checkVersion(t *testing.T, program ...string) {
	t.Helper()
	want := "atoll " + distVersion(t) + " (commit " + run(t, "git", "rev-parse", "HEAD")[:12] + ", format level "
	contains(t, run(t, append(program, "version")...), want)
}

// unpackArchive returns the binary in the archive for this machine.
func unpackArchive(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "tar", "-x", "--strip-components=1", "-C", dir, "-f", artefact(t, "atoll-*-linux-ARCH.tar.gz"))
	return filepath.Join(dir, "atoll")
}

func TestChecksums(t *testing.T) {
	checked := runIn(t, distDir(t), nil, "sha256sum", "--check", "--strict", "SHA256SUMS")
	for name := range strings.FieldsSeq(run(t, "ls", "--ignore=SHA256SUMS", distDir(t))) {
		contains(t, checked, name+": OK")
	}
}

func TestArchive(t *testing.T) {
	program := unpackArchive(t)
	checkVersion(t, program)
	contains(t, readFile(t, filepath.Dir(program), "third-party-licenses"), "==== Go go1", "==== go.etcd.io/etcd/server/v3 ", "==== github.com/cockroachdb/pebble/v2 ")
}

func TestMakeInstall(t *testing.T) {
	distDir(t)
	root := t.TempDir()
	for range 2 { // The second installation replaces the first.
		run(t, "make", "-C", repo, "install", "DESTDIR="+root)
	}
	checkTree(t, root+"/usr/local", "share/zsh/site-functions/_atoll")
	contains(t, readFile(t, root, "usr/local/lib/systemd/system/atoll.service"), "\nExecStart=/usr/local/bin/atoll server\n")
	contains(t, run(t, "readlink", root+"/sbin/mount.atoll", root+"/sbin/mount.fuse.atoll"), "/usr/local/bin/atoll\n/usr/local/bin/atoll")
	contains(t, run(t, "chroot", root, "/usr/local/bin/atoll", "version"), "format level") // Only a static binary runs in the chroot.
}

// The package starts nothing, and on a machine without Go its binary plays the tour for a plain user.
func TestDebRunsTour(t *testing.T) {
	deb, tree := artefact(t, "atoll-*-linux-ARCH.deb"), t.TempDir()
	run(t, "dpkg-deb", "--extract", deb, tree)
	checkTree(t, tree+"/usr", "sbin/mount.atoll", "sbin/mount.fuse.atoll", "sbin/mount.fuseblk.atoll", "sbin/umount.fuse.atoll", "share/zsh/vendor-completions/_atoll", "share/doc/atoll/third-party-licenses")
	checkVersion(t, tree+"/usr/bin/atoll")

	h := boot(t, "host1", distDir(t))
	h.run("sudo apt-get install ./" + filepath.Base(deb))
	h.run("[ ! -e /var/lib/atoll ] && ! sudo systemctl is-enabled atoll && [ -z \"$(sudo dpkg --verify atoll)\" ]")
	contains(t, h.run("cd; atoll demo --script tour --rm"), tourPassed)
}

// What the last release stored outlasts an upgrade of the package, its removal and its purge.
func TestDebKeepsData(t *testing.T) {
	packages := t.TempDir()
	run(t, "install", "-m", "644", artefact(t, "atoll-*-linux-ARCH.deb"), packages+"/new.deb")
	run(t, "chmod", "755", packages)
	released := run(t, "bash", repo+"/scripts/release.sh")
	run(t, "bash", repo+"/scripts/package.sh", released, "v0.0.0-0", packages+"/old.deb", unpackArchive(t))

	h := boot(t, "host1", packages)
	h.run(`sudo apt-get install ./old.deb
		sed 's|^#disk|disk|' /usr/share/atoll/atoll.toml | sudo tee /etc/atoll/atoll.toml
		sudo systemctl enable --now atoll
		sudo atoll fs create notes
		echo kept | sudo atoll cp - notes:/a.txt
		head -c 4M /dev/urandom > ~/image
		sudo atoll volume import ~/image disk1`)
	const (
		read    = `sudo atoll volume export disk1 - | cmp - ~/image; sudo atoll fs cat notes:/a.txt`
		process = "sudo systemctl show --property MainPID atoll"
	)
	before := h.run(process)
	contains(t, h.run("sudo apt-get install ./new.deb"), "systemctl restart atoll")
	if after := h.run(process); after != before {
		t.Errorf("the upgrade restarted the server: %s, then %s", before, after)
	}
	contains(t, h.run("sudo systemctl is-enabled atoll; sudo systemctl restart atoll; sudo atoll status -o json"), distVersion(t))
	contains(t, h.run(read), "kept")
	contains(t, h.run("sudo mount -t atoll notes /srv; sudo cat /srv/a.txt"), "kept")
	contains(t, h.run("! sudo apt-get --yes remove atoll 2>&1; sudo cat /srv/a.txt; sudo umount /srv"), "in use on this machine:\n/srv\n", "kept")

	for _, verb := range []string{"remove", "purge"} {
		h.run("sudo apt-get --yes " + verb + " atoll")
		contains(t, h.run("[ ! -e /usr/bin/atoll ]; [ ! -L /etc/systemd/system/multi-user.target.wants/atoll.service ]; "+process), "MainPID=0")
		h.run("sudo apt-get install ./new.deb; sudo systemctl enable --now atoll")
		contains(t, h.run(read), "kept")
	}
}

// rpm installs the package into an empty root. Its scripts are those that the .deb has, and do not run here.
func TestRPM(t *testing.T) {
	file, root := artefact(t, "atoll-*-linux-ARCH.rpm"), t.TempDir()
	rpm := func(args ...string) string {
		t.Helper()
		return run(t, append([]string{"rpm", "--root", root, "--dbpath", "/rpmdb"}, args...)...)
	}
	rpm("--install", "--nodeps", "--noscripts", file)
	rpm("--verify", "--nodeps", "atoll")
	checkTree(t, root+"/usr", "sbin/mount.atoll", "sbin/mount.fuse.atoll", "sbin/mount.fuseblk.atoll", "sbin/umount.fuse.atoll", "share/zsh/site-functions/_atoll", "share/doc/atoll/third-party-licenses")
	checkVersion(t, root+"/usr/bin/atoll")
	arch := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]
	version := strings.ReplaceAll(strings.Replace(distVersion(t)[1:], "-", "~", 1), "-", ".")
	contains(t, rpm("--query", "atoll"), "atoll-"+version+"-1."+arch)
	for _, script := range []string{"postinstall.sh", "preremove.sh", "postremove.sh"} {
		contains(t, rpm("--query", "--scripts", "atoll"), strings.TrimSpace(readFile(t, repo, "deploy/packaging", script)))
	}
	// A directory that two packages own with different modes is a conflict.
	for path := range strings.FieldsSeq(rpm("--query", "--list", "atoll")) {
		if !strings.Contains(path, "atoll") {
			t.Errorf("the package owns %s", path)
		}
	}
}

// Another implementation of the OCI formats unpacks the image, and its programs run.
func TestImage(t *testing.T) {
	layout, bundle := t.TempDir(), t.TempDir()+"/bundle"
	run(t, "tar", "-x", "-C", layout, "-f", artefact(t, "atoll-*-linux-ARCH.oci.tar"))
	run(t, "umoci", "unpack", "--image", layout+":"+run(t, "umoci", "list", "--layout", layout), bundle)
	contains(t, strings.Join(strings.Fields(readFile(t, bundle, "config.json")), ""), `"args":["/usr/bin/atoll","server"]`)
	root := bundle + "/rootfs"
	checkVersion(t, "chroot", root, "/usr/bin/atoll")
	// A container's runtime provides /proc and /dev/null.
	const enter = `mount -t proc proc "$0/proc"; : >"$0/dev/null"; mount --bind /dev/null "$0/dev/null"; exec chroot "$0" "$@"`
	run(t, "unshare", "--mount", "--pid", "--fork", "sh", "-ec", enter, root, "/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-exc", `cd /tmp
		truncate -s 64M ext4; mkfs.ext4 -q ext4; e2fsck -fy ext4; resize2fs ext4 128M; [ "$(blkid -p -o value -s TYPE ext4)" = ext4 ]
		truncate -s 300M xfs; mkfs.xfs -q xfs; xfs_repair -n xfs; xfs_growfs -V; mount -V`)
	contains(t, readFile(t, root, "etc/ssl/certs/ca-certificates.crt"), "-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----")
	for name := range strings.FieldsSeq(run(t, "ls", root+"/var/lib/dpkg/status.d") + " atoll") {
		readFile(t, root, "usr/share/doc", name, "copyright")
	}
}

// skopeo finds each architecture's image in the combined archive, and copies all of it.
func TestImageIndex(t *testing.T) {
	images, _ := filepath.Glob(filepath.Join(distDir(t), "atoll-*-linux-*.oci.tar"))
	combined := filepath.Join(t.TempDir(), "all.oci.tar")
	run(t, append([]string{"bash", repo + "/scripts/image-index.sh", combined}, images...)...)
	for _, image := range images {
		arch := strings.TrimSuffix(image[strings.LastIndex(image, "-")+1:], ".oci.tar")
		config := func(archive string) string {
			return run(t, "skopeo", "--override-arch", arch, "inspect", "--config", "oci-archive:"+archive)
		}
		contains(t, config(combined), `"architecture": "`+arch+`"`, config(image))
	}
	run(t, "skopeo", "copy", "--quiet", "--all", "oci-archive:"+combined, "dir:"+t.TempDir())
}
