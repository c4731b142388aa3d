#!/usr/bin/env bash
# Tests the chart, the image and the CSI driver in a real Kubernetes; arguments are for the test
# binary, such as -test.run=/install. Needs root on Debian 12, and changes no setting of the machine.
# The programs are kept in ATOLL_K8S_CACHE, and the logs of the last run in bin/_k8s/logs.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go} cache=${ATOLL_K8S_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/atoll/k8s} out=$PWD/bin/_k8s
export CGO_ENABLED=0 PATH=$PATH:/usr/sbin:/sbin
[ "$(id -u)" = 0 ] || { echo "suites-k8s needs root" >&2; exit 1; }
for program in ip nft openssl unshare setpriv losetup fsfreeze; do
  command -v $program >/dev/null || { echo "$program is missing: apt-get install iproute2 nftables openssl util-linux mount" >&2; exit 1; }
done

# cached runs a function that fills a directory of the cache, unless it has done so before.
cached() {
  [ ! -e "$1/complete" ] || return 0
  rm -rf "$1"
  mkdir -p "$(dirname "$1")"
  "$2" "$1"
  touch "$1/complete"
}

conda_programs() {
  command -v micromamba >/dev/null || { echo "suites-k8s needs micromamba, to install Kubernetes from conda-forge" >&2; exit 1; }
  micromamba create -q -y -p "$1" -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 etcd kubernetes-helm
}

debian_programs() (
  mkdir "$1" && cd "$1"
  apt-get -qq -o APT::Sandbox::User=root download containerd runc containernetworking-plugins busybox-static
  for package in *.deb; do dpkg -x "$package" . && rm "$package"; done
)

sidecars() (
  cd e2e/kubernetes/sidecars
  "$go" build -gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w' -o "$1/bin/" tool # unoptimized, to compile sooner
  mkdir "$1/crds"
  cp "$("$go" list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)"/config/crd/*.k8s.io_*.yaml "$1/crds"
)

# image writes the archive of localhost/NAME:test. Arguments: NAME, its files, its entry point in JSON.
image() (
  cd "$(mktemp -d -p "$out")"
  tar -C "$2" -cf layer.tar .
  printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/bin"],"Entrypoint":%s},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$("$go" env GOARCH)" "$3" "$(sha256sum layer.tar | cut -d' ' -f1)" >config.json
  printf '[{"Config":"config.json","RepoTags":["localhost/%s:test"],"Layers":["layer.tar"]}]' "$1" >manifest.json
  tar -cf "$out/images/$1.tar" manifest.json config.json layer.tar
  rm -r "$PWD" "$2"
)

built=$cache/sidecars-$(sha256sum <e2e/kubernetes/sidecars/go.mod | cut -c1-12)
cached "$cache/conda" conda_programs
cached "$cache/debian" debian_programs
cached "$built" sidecars

rm -rf "$out"
mkdir -p "$out"/{logs,images}
trap 'rm -rf "$out"/{images,root,atoll,test}' EXIT
"$go" build -o "$out/atoll" ./cmd/atoll
"$go" test -vet=off -c -o "$out/test" ./e2e/kubernetes
bash scripts/image.sh "$out/atoll" "$out/images/atoll.tar" localhost/atoll:test
for name in csi-provisioner csi-resizer csi-snapshotter; do
  install -D "$built/bin/$name" "$out/root/bin/$name"
  image $name "$out/root" "[\"/bin/$name\"]"
done
install -D "$cache/debian/bin/busybox" "$out/root/bin/busybox"
"$out/root/bin/busybox" --install "$out/root/bin"
image busybox "$out/root" '["sleep","2147483647"]'

# The environment is emptied, so that nothing finds a cluster or a proxy of whoever runs this.
cd e2e/kubernetes
env -i PATH="$out:$built/bin:$cache/conda/bin:$cache/debian/usr/bin:$cache/debian/usr/sbin:/usr/bin:/usr/sbin:/bin:/sbin" \
  CNI_DIR="$cache/debian/usr/lib/cni" IMAGE_DIR="$out/images" CRD_DIR="$built/crds" ATOLL_K8S=1 \
  bash sandbox.sh "$out/logs" bash node.sh "$out/test" -test.v -test.timeout 1h "$@"
