#!/usr/bin/env bash
# Usage: sandbox.sh LOGS bash node.sh COMMAND...
# Starts a Kubernetes of one node and runs COMMAND as its administrator. Its programs are on
# PATH, the network plugins in $CNI_DIR, the image archives in $IMAGE_DIR and the CRDs in $CRD_DIR.
set -euo pipefail
[[ $$ == 1 && -d ${SANDBOX:-} ]] || { echo "node.sh runs only in sandbox.sh" >&2; exit 2; }
export HOME=$SANDBOX TMPDIR=$SANDBOX/tmp KUBECONFIG=$SANDBOX/kubeconfig
state=$SANDBOX/state address=10.99.0.1
mkdir -p "$TMPDIR" "$state/cni" "$SANDBOX/kubelet" "$LOGS/pods" /var/log/pods
mount --bind "$LOGS/pods" /var/log/pods

start() { "$@" >"$LOGS/$1.log" 2>&1 & }

await() {
  local end=$((SECONDS + 600))
  until "$@" >"$LOGS/await.log" 2>&1; do
    ((SECONDS < end)) || { echo "not within 10 minutes: $*; see $LOGS" >&2; exit 1; }
    sleep 1
  done
}

# Both ends of the link are in this namespace, so no packet leaves it.
ip link set lo up
ip link add eth0 type veth peer name eth1
ip address add $address/24 dev eth0
ip link set eth1 up
ip link set eth0 up
ip route add default dev eth0

openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes \
  -addext "subjectAltName=IP:$address,IP:10.96.0.1" -keyout "$state/key.pem" -out "$state/cert.pem" 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$state/tokens"
cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority: $state/cert.pem}}]
users: [{name: test, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
END
chmod 600 "$KUBECONFIG"

cat >"$state/cni/10-bridge.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >"$state/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.zfs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/busybox:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$CNI_DIR", conf_dir = "$state/cni"}
END
cat >"$state/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {x509: {clientCAFile: $state/cert.pem}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDomain: cluster.local
clusterDNS: [$address]
resolvConf: ""
volumePluginDir: $state/volume-plugins
protectKernelDefaults: true
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
failSwapOn: false
makeIPTablesUtilChains: false
localStorageCapacityIsolation: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
syncFrequency: 10s
volumeStatsAggPeriod: 10s
END
# Limits of connection tracking are the machine's: zero leaves them alone.
cat >"$state/kube-proxy.yaml" <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: $KUBECONFIG}
mode: nftables
clusterCIDR: 10.244.0.0/16
oomScoreAdj: 0
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
END

start containerd --config "$state/containerd.toml"
start etcd --data-dir "$state/etcd" --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
  --listen-peer-urls http://127.0.0.1:2380
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --service-cluster-ip-range 10.96.0.0/16 \
  --tls-cert-file "$state/cert.pem" --tls-private-key-file "$state/key.pem" --token-auth-file "$state/tokens" \
  --kubelet-client-certificate "$state/cert.pem" --kubelet-client-key "$state/key.pem" --kubelet-preferred-address-types InternalIP \
  --service-account-key-file "$state/key.pem" --service-account-signing-key-file "$state/key.pem" \
  --service-account-issuer https://kubernetes.default.svc --authorization-mode RBAC --allow-privileged
await ctr version
for image in "$IMAGE_DIR"/*.tar; do ctr -n k8s.io images import "$image" >/dev/null; done
await kubectl get --raw /readyz
start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file "$state/cert.pem" \
  --service-account-private-key-file "$state/key.pem" --flex-volume-plugin-dir "$state/volume-plugins" --node-monitor-grace-period 10m
start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
start kubelet --config "$state/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$SANDBOX/kubelet" --node-ip $address
start kube-proxy --config "$state/kube-proxy.yaml"
kubectl create -f "$CRD_DIR" >/dev/null
start snapshot-controller --kubeconfig "$KUBECONFIG" --feature-gates CSIVolumeGroupSnapshot=true --retry-crd-interval-max 10m
await kubectl wait node/node1 --for condition=Ready
await kubectl get serviceaccount default
echo "Kubernetes is ready after $SECONDS s"
"$@"
