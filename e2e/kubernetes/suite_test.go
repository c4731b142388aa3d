package kubernetes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// allPods is three servers, the controller and the node plugin.
const allPods = 5

// suite is the state that the steps share.
type suite struct {
	claims []claim // claims has one claim of each class.
	sums   map[string]string
}

func TestKubernetes(t *testing.T) {
	if os.Getenv("ATOLL_K8S") == "" {
		tiertest.Separate(t, "make suites-k8s")
	}
	c := cluster{t}
	c.background("kubectl", "proxy", "--port", proxyPort)
	c.serveDNS()
	s := &suite{sums: map[string]string{}}
	for _, class := range []string{ext4, xfs, block, shared} {
		s.claims = append(s.claims, claim{name: class, class: class, size: "1Gi"})
	}
	for _, step := range []struct {
		name string
		run  func(cluster)
	}{
		{"chart", checkChart},
		{"unmounted disk", refuseUnmountedDisk},
		{"install", install},
		{"credential", checkCredential},
		{"write", s.write},
		{"share", s.share},
		{"fsGroup", s.fsGroup},
		{"snapshot", s.snapshot},
		{"clone", s.clone},
		{"group", s.groupSnapshot},
		{"expand", s.expand},
		{"failures", s.failures},
		{"delete", deleteEverything},
		{"reinstall", reinstall},
		{"external", driverAlone},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(cluster{t}) }) {
			describe()
			t.Fatalf("the logs are in %s", os.Getenv("LOGS"))
		}
	}
}

// helm installs or upgrades the release.
func (c cluster) helm(flags ...string) {
	c.Helper()
	c.check(tryHelm(append(flags, "--wait", "--timeout", patience.String())...))
}

func tryHelm(flags ...string) error {
	_, err := try("", append([]string{"helm", "upgrade", "--install", "atoll", chart, "-n", namespace, "--create-namespace",
		"-f", "testdata/values.yaml", "--set", "driver.kubeletDir=" + sandbox("kubelet")}, flags...)...)
	return err
}

// awaitReadyServers waits until the StatefulSet, which the chart asks, has this number.
func (c cluster) awaitReadyServers(count int) {
	c.Helper()
	c.kubectl("-n", namespace, "wait", "statefulset/atoll-server", fmt.Sprint("--for=jsonpath={.status.readyReplicas}=", count), "--timeout", patience.String())
}

func (c cluster) uninstall() {
	c.Helper()
	c.run("", "helm", "uninstall", "atoll", "-n", namespace)
	c.components(0)
	if left, _ := filepath.Glob(sandbox("kubelet/plugins/csi.atollstore.io/state/atoll*")); len(left) > 0 {
		c.Errorf("left on the node: %q", left)
	}
}

func serverValues() []string {
	return []string{"--set", "server.nodes={node1,node1,node1},server.disks={" + sandbox("disk") + "},server.checkDataDir=false,server.dataDir=" + sandbox("data")}
}

// healthy waits for a healthy cluster with three voting controllers.
func (c cluster) healthy() {
	c.Helper()
	c.eventually(func() error {
		if status, err := atoll("status"); err != nil || !strings.HasPrefix(status, "HEALTHY") {
			return errors.Join(errors.New(status), err)
		}
		return threeControllers()
	})
}

func threeControllers() error {
	type controller struct{ Up, Learner bool }
	var list struct{ Controllers []controller }
	out, err := atoll("controller", "ls", "-o", "json")
	if err != nil || json.Unmarshal([]byte(out), &list) != nil || !slices.Equal(list.Controllers, slices.Repeat([]controller{{Up: true}}, 3)) {
		return errors.Join(fmt.Errorf("want three controllers: %s", out), err)
	}
	return nil
}

// checkChart covers the values that are not installed here.
func checkChart(c cluster) {
	template := func(values string) (string, error) {
		return try("", "helm", "template", chart, "--set", "image.name=atoll:test,"+values)
	}
	const onClaims = "server.claims.storageClass=local"
	c.run("", "helm", "lint", "--strict", chart, "--set", "image.name=atoll:test,prometheus.rules=true,prometheus.podMonitor=true,"+onClaims)
	manifests, err := template(onClaims)
	c.check(err)
	c.run(manifests, "kubectl", "apply", "--dry-run=server", "-f", "-")
	manifests, err = template(onClaims + ",snapshots.enabled=true,snapshots.metadata=true,server.updateStrategy=OnDelete")
	c.check(err)
	objects := strings.Split(manifests, "\n---\n")
	known := slices.DeleteFunc(slices.Clone(objects), func(object string) bool { return strings.Contains(object, "kind: SnapshotMetadataService") })
	if len(known) != len(objects)-1 || !strings.Contains(manifests, "csi-snapshot-metadata:") { // This cluster lacks the CRD for snapshot metadata.
		c.Errorf("no SnapshotMetadataService or no sidecar:\n%s", manifests)
	}
	c.run(strings.Join(known, "\n---\n"), "kubectl", "apply", "--dry-run=server", "-f", "-")
	manifests, err = template(onClaims + ",prometheus.rules=true,prometheus.podMonitor=true,prometheus.labels.release=x")
	if err != nil || !strings.Contains(manifests, "node {{ $labels.node }} is down") || !strings.Contains(manifests, "kind: PodMonitor") {
		c.Errorf("no rules or no monitor: %v\n%s", err, manifests)
	}
	manifests, err = template("server.nodes={a},driver.stateDir=/opt/atoll-csi")
	c.check(err)
	for _, want := range []string{"kind: ResourceQuota", `"type":"spc_t"`, "--state-dir=/opt/atoll-csi\n", `hostPath: {path: "/opt/atoll-csi"`} {
		if !strings.Contains(manifests, want) {
			c.Errorf("no %s:\n%s", want, manifests)
		}
	}
	c.run(manifests, "kubectl", "apply", "--dry-run=server", "-f", "-")
	for values, want := range map[string]string{
		"server.enabled=true":                                "exactly one of",
		onClaims + ",server.nodes={a}":                       "exactly one of",
		onClaims + ",server.disks={/mnt/a}":                  "requires server.nodes",
		onClaims + ",snapshots.metadata=true":                "requires snapshots",
		onClaims + ",image.name=":                            "set image.name",
		onClaims + ",server.settings.listen=x":               "set by the chart",
		onClaims + ",external.server=https://a:7400":         "requires server.enabled=false",
		"server.enabled=false,external.server=http://a:7400": "https://HOST:PORT",
		onClaims + ",server.claims.count=0":                  "count",
		onClaims + ",server.node={a}":                        "node",
		onClaims + ",server.resources.requests.memory=null":  "memory",
	} {
		if _, err := template(values); err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[1], want) {
			c.Errorf("%s: %v, want %q", values, err, want)
		}
	}
}

// refuseUnmountedDisk installs before the servers' disk is mounted, and then mounts it.
func refuseUnmountedDisk(c cluster) {
	c.check(tryHelm(serverValues()...))
	for i := range 3 {
		c.eventually(func() error {
			log, err := try("", "kubectl", "-n", namespace, "logs", fmt.Sprint("atoll-server-", i), "-c", "check-disk0")
			if !strings.Contains(log, "no disk is mounted at "+sandbox("disk")) {
				return errors.Join(errors.New(log), err)
			}
			return nil
		})
	}
	if written, _ := filepath.Glob(sandbox("d*/atoll-server-*/*")); len(written) > 0 {
		c.Errorf("a server has written %q", written)
	}
	c.check(unix.Mount("disk", sandbox("disk"), "tmpfs", 0, ""))
	c.components(allPods)
	c.awaitReadyServers(3)
}

func install(c cluster) {
	c.helm(serverValues()...)
	c.healthy()
	for _, p := range c.components(allPods) {
		for _, s := range p.Status.ContainerStatuses {
			if s.RestartCount > 0 {
				c.Errorf("container %s of %s has restarted", s.Name, p.Metadata.Name)
			}
		}
	}
}

func checkCredential(c cluster) {
	driver := []string{"kubectl", "-n", namespace, "exec", "deployment/atoll-controller", "--"}
	c.run("", append(driver, "atoll", "ls", "kubernetes")...)
	c.run("", append(driver, "sh", "-c", "test ! -e /var/run/secrets/kubernetes.io/serviceaccount/token")...)
	for _, command := range []string{
		"atoll volume create outside 1G", "atoll token create", "atoll user add other --no-password",
		"env -u ATOLL_USER -u ATOLL_PASSWORD_FILE atoll ls",
	} {
		if _, err := try("", append(driver, strings.Fields(command)...)...); err == nil || !strings.Contains(err.Error(), "exit code 5") {
			c.Errorf("%s: %v, want a refusal", command, err)
		}
	}
}

func (s *suite) write(c cluster) {
	c.use(s.claims...)
	for _, k := range s.claims {
		s.sums[k.name] = c.write(k)
	}
	for class, want := range map[string]string{ext4: " ext4 ", xfs: " xfs ", shared: " fuse"} {
		if mount := c.sh(class, "grep ' /data ' /proc/mounts"); !strings.Contains(mount, want) {
			c.Errorf("class %s: %s", class, mount)
		}
	}
	s.remount(c)
}

// remount gives each claim a new pod and a new mount, and checks its data.
func (s *suite) remount(c cluster) {
	c.remove("pods", "--all")
	c.eventually(nothingMounted)
	c.use(s.claims...)
	for _, k := range s.claims {
		c.expect(k, s.sums[k.name])
	}
}

func (s *suite) share(c cluster) {
	c.createPod("second", claim{name: shared, class: shared}, "OnRootMismatch")
	c.awaitPod("second")
	c.sh(shared, "echo first >>/data/log")
	c.sh("second", "echo second >>/data/log")
	c.remove("pod", "second")
	if got := c.sh(shared, "cat /data/log; stat -c %u /data/log"); got != "first\nsecond\n1000" {
		c.Errorf("the shared file and its owner: %q", got)
	}
}

// fsGroup shows by a file of another group whether kubelet has walked a claim for a new pod.
func (s *suite) fsGroup(c cluster) {
	for _, k := range s.claims {
		if k.class == block {
			continue
		}
		c.sh(k.name, "touch /data/other; chgrp 1000 /data/other")
		for _, policy := range []string{"OnRootMismatch", "Always"} {
			c.createPod("second", k, policy)
			c.awaitPod("second")
			walked := c.sh("second", "stat -c %g /data/other") == "2000"
			if walked != (policy == "Always" && k.class != shared) {
				c.Errorf("class %s with %s: walked is %v", k.class, policy, walked)
			}
			c.remove("pod", "second")
		}
	}
}

// snapshot restores into larger claims, beside the origins, after these have changed.
func (s *suite) snapshot(c cluster) {
	var restored []claim
	var sums []string
	for _, k := range s.claims {
		sums = append(sums, c.write(k))
		c.apply(`
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: %s}
spec: {volumeSnapshotClassName: atoll, source: {persistentVolumeClaimName: %[1]s}}`, k.name)
		c.kubectl("wait", "volumesnapshot/"+k.name, "--for=jsonpath={.status.readyToUse}=true", "--timeout", patience.String())
		s.sums[k.name] = c.write(k)
		restored = append(restored, claim{k.name + "-restored", k.class, "2Gi", fromSnapshot(k.name)})
	}
	c.use(restored...)
	for i, k := range restored {
		c.expect(k, sums[i])
		c.expectSize(k, 2)
	}
}

func (s *suite) clone(c cluster) {
	var clones []claim
	for _, k := range s.claims {
		s.sums[k.name] = c.write(k)
		clones = append(clones, claim{k.name + "-clone", k.class, k.size, fromClaim(k.name)})
	}
	c.use(clones...)
	for i, origin := range s.claims {
		c.expect(clones[i], s.sums[origin.name])
		c.write(clones[i])
		c.expect(origin, s.sums[origin.name])
	}
}

func (s *suite) groupSnapshot(c cluster) {
	members := []claim{s.claims[0], s.claims[3]}
	for _, k := range members {
		s.sums[k.name] = c.write(k)
		c.kubectl("label", "pvc", k.name, "group=both")
	}
	c.apply(`
apiVersion: groupsnapshot.storage.k8s.io/v1
kind: VolumeGroupSnapshot
metadata: {name: both}
spec: {volumeGroupSnapshotClassName: atoll, source: {selector: {matchLabels: {group: both}}}}`)
	c.kubectl("wait", "volumegroupsnapshot/both", "--for=jsonpath={.status.readyToUse}=true", "--timeout", patience.String())
	for _, k := range members {
		var snapshot string
		c.eventually(func() error {
			for line := range strings.Lines(c.kubectl("get", "volumesnapshots", "-o", `jsonpath={range .items[*]}{.metadata.name} {.status.volumeGroupSnapshotName} {.spec.source.persistentVolumeClaimName}{"\n"}{end}`)) {
				if name, ok := strings.CutSuffix(strings.TrimSpace(line), " both "+k.name); ok {
					snapshot = name
					return nil
				}
			}
			return fmt.Errorf("the group has no snapshot of %s", k.name)
		})
		restored := claim{k.name + "-group", k.class, k.size, fromSnapshot(snapshot)}
		c.use(restored)
		c.expect(restored, s.sums[k.name])
	}
}

// expand grows claims that are in use.
func (s *suite) expand(c cluster) {
	for i, k := range s.claims {
		c.expectSize(k, 1)
		s.claims[i].size = "3Gi"
		c.kubectl("patch", "pvc", k.name, "-p", `{"spec": {"resources": {"requests": {"storage": "3Gi"}}}}`)
	}
	for _, k := range slices.Backward(s.claims) { // ext4 comes last.
		if allowed, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); k.class == ext4 && allowed != 1 {
			c.Log("without CAP_SYS_RESOURCE, ext4 grows only at its next mount")
			volume := c.kubectl("get", "pvc", k.name, "-o", "jsonpath={.spec.volumeName}")
			c.kubectl("wait", "pv/"+volume, "--for=jsonpath={.spec.capacity.storage}=3Gi", "--timeout", patience.String())
			s.remount(c)
		}
		c.kubectl("wait", "pvc/"+k.name, "--for=jsonpath={.status.capacity.storage}=3Gi", "--timeout", patience.String())
		c.expectSize(k, 3)
		c.expect(k, s.sums[k.name])
	}
}

// failures injects faults under a writer on each class, which must see no error and lose no block.
func (s *suite) failures(c cluster) {
	s.remount(c)
	for _, k := range s.claims {
		c.startWriter(k)
	}
	step := func(name string, fault func(cluster)) {
		if !c.Run(name, func(t *testing.T) {
			c := cluster{t}
			c.awaitWrites(s.claims)
			fault(c)
			c.awaitWrites(s.claims)
			c.components(allPods)
			c.healthy()
		}) {
			c.FailNow()
		}
	}
	crashServer := func(c cluster, i int) { c.crash(fmt.Sprintf("ATOLL_ADVERTISE=atoll-server-%d.", i)) }
	step("plugin killed", func(c cluster) {
		c.crash("--services=node")
		c.crash("--services=controller")
	})
	step("plugin deleted", func(c cluster) {
		c.remove("-n", namespace, "pods", "-l", "app.kubernetes.io/component in (node, controller)")
	})
	step("new password", changePassword)
	step("no upgrade while a server hangs", func(c cluster) {
		server := processes("ATOLL_ADVERTISE=atoll-server-0.")[0]
		c.check(unix.Kill(server, unix.SIGSTOP))
		defer func() { c.check(unix.Kill(server, unix.SIGCONT)) }()
		c.awaitReadyServers(2)
		if err := tryHelm(serverValues()...); err == nil || !strings.Contains(err.Error(), "of 3 servers are ready") {
			c.Errorf("the upgrade: %v", err)
		}
	})
	for i := range 3 {
		step(fmt.Sprintf("server %d killed", i), func(c cluster) { crashServer(c, i) })
	}
	step("upgrade", func(c cluster) {
		before := c.components(allPods)
		c.awaitReadyServers(3)
		c.helm(append(serverValues(), "--set", "server.settings.repair-after=9m,driver.fenceAfter=21s")...)
		c.kubectl("-n", namespace, "rollout", "status", "statefulset/atoll-server")
		c.expectNewAddresses(before)
	})
	step("all servers at new addresses", func(c cluster) {
		before := c.components(allPods)
		// kubectl can miss the end of a pod whose successor has the same name, and wait for that one's.
		c.remove("-n", namespace, "pods", "-l", "app.kubernetes.io/component=server", "--grace-period", "1", "--wait=false")
		c.expectNewAddresses(before)
	})
	step("first server loses its disks", loseFirstServer)
	var blocks []int
	for _, k := range s.claims {
		blocks = append(blocks, c.stopWriter(k))
	}
	s.remount(c)
	for i, k := range s.claims {
		c.expectBlocks(k, blocks[i])
	}
}

// changePassword returns when the driver and its helpers have the new one.
func changePassword(c cluster) {
	const password = "another one for this test"
	c.kubectl("-n", namespace, "patch", "secret", "atoll-driver", "-p", `{"stringData": {"password": "`+password+`"}}`)
	c.eventually(func() error {
		if copied, _ := os.ReadFile(sandbox("kubelet/plugins/csi.atollstore.io/state/atoll_password_file")); string(copied) != password {
			return errors.New("the helpers have the old password")
		}
		_, err := try("", "kubectl", "-n", namespace, "exec", "deployment/atoll-controller", "--", "sh", "-ec",
			`read -r now </etc/atoll-driver/password || true; test "$now" = "$0"; atoll ls kubernetes`, password)
		return err
	})
}

func (c cluster) expectNewAddresses(before []pod) {
	c.Helper()
	c.eventually(func() error {
		for i, p := range c.components(allPods) {
			if strings.HasPrefix(p.Metadata.Name, "atoll-server") && p.Status.PodIP == before[i].Status.PodIP {
				return fmt.Errorf("%s still has the address %s", p.Metadata.Name, p.Status.PodIP)
			}
		}
		return nil
	})
}

// loseFirstServer empties its directories while all servers are down, and starts them together.
func loseFirstServer(c cluster) {
	c.kubectl("-n", namespace, "scale", "statefulset/atoll-server", "--replicas", "0")
	c.components(allPods - 3)
	var nodes map[string]int
	history, err := os.ReadFile(sandbox("data/atoll-server-0/server/disks.json"))
	c.check(errors.Join(err, json.Unmarshal(history, &nodes)))
	c.check(errors.Join(os.RemoveAll(sandbox("data/atoll-server-0")), os.RemoveAll(sandbox("disk/atoll-server-0"))))
	c.kubectl("-n", namespace, "scale", "statefulset/atoll-server", "--replicas", "3")
	c.components(allPods)
	c.eventually(threeControllers)
	for _, lost := range nodes {
		c.eventually(func() error {
			_, err := atoll("node", "remove", fmt.Sprint(lost))
			return err
		})
	}
}

// nothingMounted reports the driver's mounts, devices and processes on the node.
func nothingMounted() error {
	var left []string
	mounts, err := os.ReadFile("/proc/mounts")
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, sandbox("kubelet/plugins")) || strings.Contains(line, "kubernetes.io~csi") {
			left = append(left, line)
		}
	}
	devices, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, device := range devices {
		if file, _ := os.ReadFile(device); strings.HasPrefix(string(file), sandbox("")) {
			left = append(left, device)
		}
	}
	programs, _ := filepath.Glob("/proc/[0-9]*/exe")
	for _, link := range programs {
		if program, _ := os.Readlink(link); strings.HasPrefix(program, sandbox("kubelet")) {
			left = append(left, link)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("left on the node: %q", left)
	}
	return err
}

// noMedia reports what a cluster still stores.
func noMedia(atoll func(...string) (string, error)) error {
	_, _ = atoll("rmdir", "kubernetes/.snapshots") // The driver keeps this directory; if it is not empty, it is listed below.
	for _, command := range [][]string{{"ls", "-q", "kubernetes"}, {"trash", "ls", "-q"}} {
		if out, err := atoll(command...); err != nil || out != "" {
			return errors.Join(fmt.Errorf("atoll %s: %s", command, out), err)
		}
	}
	return nil
}

func (c cluster) deleteWorkloads() {
	c.Helper()
	for _, kind := range []string{"pods", "pvc", "volumegroupsnapshots", "volumesnapshots"} {
		c.remove(kind, "--all")
	}
	c.eventually(nothingMounted)
	c.eventually(func() error {
		if out := c.kubectl("get", "pv,volumesnapshotcontents,volumegroupsnapshotcontents", "-l", "app.kubernetes.io/name!=atoll", "-o", "name"); out != "" {
			return fmt.Errorf("not deleted: %s", out)
		}
		return nil
	})
}

func deleteEverything(c cluster) {
	c.deleteWorkloads()
	c.eventually(func() error { return noMedia(atoll) })
}

// reinstall finds the servers' data again, under new secrets.
func reinstall(c cluster) {
	_, err := atoll("fs", "create", "kept")
	c.check(err)
	c.uninstall()
	install(c)
	_, err = atoll("fs", "info", "kept")
	c.check(err)
	c.use(claim{name: "again", class: ext4, size: "1Gi"})
	deleteEverything(c)
	c.uninstall()
}

// driverAlone follows the manual's steps for a cluster outside Kubernetes.
func driverAlone(c cluster) {
	data := sandbox("outside")
	log, err := os.Create(filepath.Join(os.Getenv("LOGS"), "atoll.log"))
	c.check(err)
	defer log.Close()
	cmd := exec.Command("atoll", "server", "--config", "/dev/null", "--data", data, "--listen", nodeAddress+":7400", "--nbd", nodeAddress+":10809", "--redis", "none", "--spare", "0")
	cmd.Stdout, cmd.Stderr = log, log
	server, err := rig.Launch(c.Context(), cmd, data+".notify")
	c.check(err)
	c.Cleanup(server.Kill)
	root := []string{"atoll", "--server", "unix:" + data + "/api.sock"}
	outside := func(args ...string) (string, error) { return try("", append(root, args...)...) }
	ca, err := outside("certificate", "authority")
	c.check(err)
	const password = "only for this test"
	c.run(password, append(root, "user", "add", "kubernetes", "--directory", "kubernetes", "--strict")...)
	c.kubectl("-n", namespace, "create", "secret", "generic", "atoll-driver", "--from-literal", "password="+password, "--from-literal", "ca.crt="+ca)
	c.helm("--set", "server.enabled=false,external.server=https://"+nodeAddress+":7400")
	c.components(allPods - 3)
	claims := []claim{{name: "disk", class: ext4, size: "1Gi"}, {name: "files", class: shared, size: "1Gi"}}
	c.use(claims...)
	for _, k := range claims {
		c.expect(k, c.write(k))
	}
	c.deleteWorkloads()
	c.eventually(func() error { return noMedia(outside) })
	c.uninstall()
}
