# The .deb and the .rpm. scripts/package.sh runs nfpm beside the tree that
# scripts/install.sh has made.
name: atoll
arch: ${PACKAGE_ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
release: "1"
section: admin
priority: optional
maintainer: The Atoll authors
homepage: https://github.com/atollstore/atoll
license: Apache-2.0
description: |-
  Distributed storage for volumes, file systems and databases
  Atoll serves block volumes, POSIX file systems and Redis-compatible databases
  from replicated or erasure-coded disks, with snapshots and clones. One binary
  is the server, the command line and the mount helper.
recommends: [ca-certificates, e2fsprogs, fuse3, xfsprogs]

# The packages own neither /etc/atoll/atoll.toml nor /var/lib/atoll, so no
# upgrade asks about the former, and no removal deletes either.
contents:
  - {src: usr/bin/atoll, dst: /usr/bin/atoll}
  - {src: ../bin/atoll, dst: /usr/sbin/mount.atoll, type: symlink}
  - {src: ../bin/atoll, dst: /usr/sbin/mount.fuse.atoll, type: symlink}
  - {src: ../bin/atoll, dst: /usr/sbin/mount.fuseblk.atoll, type: symlink}
  - {src: ../bin/atoll, dst: /usr/sbin/umount.fuse.atoll, type: symlink}
  - {src: usr/lib/systemd/system/atoll.service, dst: /usr/lib/systemd/system/atoll.service}
  - {src: usr/lib/systemd/system/atoll-*@.service, dst: /usr/lib/systemd/system/}
  - {dst: /etc/atoll, type: dir}
  - {src: usr/share/atoll, dst: /usr/share/atoll, type: tree}
  - {src: usr/share/doc/atoll, dst: /usr/share/doc/atoll, type: tree}
  - {src: usr/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: usr/share/bash-completion/completions/atoll, dst: /usr/share/bash-completion/completions/atoll}
  - {src: usr/share/fish/vendor_completions.d/atoll.fish, dst: /usr/share/fish/vendor_completions.d/atoll.fish}
  - {src: usr/share/zsh/site-functions/_atoll, dst: /usr/share/zsh/vendor-completions/_atoll, packager: deb}
  - {src: usr/share/zsh/site-functions/_atoll, dst: /usr/share/zsh/site-functions/_atoll, packager: rpm}

scripts:
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh

rpm:
  buildhost: localhost
