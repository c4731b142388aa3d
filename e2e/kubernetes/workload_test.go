package kubernetes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// claim is a PersistentVolumeClaim. Its class also decides its modes.
type claim struct{ name, class, size, source string }

const (
	ext4   = "atoll"
	xfs    = "atoll-xfs"
	block  = "atoll-block"
	shared = "atoll-shared"
)

func fromSnapshot(name string) string {
	return "{apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: " + name + "}"
}

func fromClaim(name string) string { return "{kind: PersistentVolumeClaim, name: " + name + "}" }

// use creates the claims, and for each a pod of its name, and waits until all run.
func (c cluster) use(claims ...claim) {
	c.Helper()
	for _, k := range claims {
		access, mode := "ReadWriteOnce", "Filesystem"
		switch k.class {
		case shared:
			access = "ReadWriteMany"
		case block:
			mode = "Block"
		}
		c.apply(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec:
  storageClassName: %s
  accessModes: [%s]
  volumeMode: %s
  resources: {requests: {storage: %s}}
  dataSource: %s`, k.name, k.class, access, mode, k.size, k.source)
		c.createPod(k.name, k, "OnRootMismatch")
	}
	for _, k := range claims {
		c.awaitPod(k.name)
	}
}

// createPod creates an idle pod with the claim at /data. It runs as a plain user, except on a device.
func (c cluster) createPod(name string, k claim, groupPolicy string) {
	c.Helper()
	mount, user := "volumeMounts: [{name: data, mountPath: /data}]", "{runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000, fsGroupChangePolicy: "+groupPolicy+"}"
	if k.class == block {
		mount, user = "volumeDevices: [{name: data, devicePath: /data}]", "{}"
	}
	c.apply(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: %s
  containers:
    - name: main
      image: localhost/busybox:test
      imagePullPolicy: Never
      %s
  volumes: [{name: data, persistentVolumeClaim: {claimName: %s}}]`, name, user, mount, k.name)
}

func (c cluster) awaitPod(name string) {
	c.Helper()
	c.eventually(func() error {
		var p pod
		err := get("/api/v1/namespaces/default/pods/"+name, &p)
		if err == nil && !p.ready() {
			err = fmt.Errorf("pod %s: %+v", name, p.Status)
		}
		return err
	})
}

// sh runs a script in a pod.
func (c cluster) sh(pod, script string) string {
	c.Helper()
	return c.kubectl("exec", pod, "--", "sh", "-ec", script)
}

// file is where a claim's test data is.
func (k claim) file() string {
	if k.class == block {
		return "/data"
	}
	return "/data/file"
}

// write replaces the test data and returns its checksum. It does not sync: a snapshot has to.
func (c cluster) write(k claim) string {
	c.Helper()
	return c.sh(k.name, "set -o pipefail; head -c 4194304 /dev/urandom | tee "+k.file()+" | md5sum")
}

func (c cluster) expect(k claim, sum string) {
	c.Helper()
	if got := c.sh(k.name, "head -c 4194304 "+k.file()+" | md5sum"); got != sum {
		c.Errorf("claim %s holds %s, want %s", k.name, got, sum)
	}
}

// expectSize waits until the pod sees this size, less a file system's overhead.
func (c cluster) expectSize(k claim, gib int64) {
	c.Helper()
	script := "echo $(($(stat -f -c '%b * %S' /data)))"
	if k.class == block {
		script = "blockdev --getsize64 /data"
	}
	c.eventually(func() error {
		size, err := strconv.ParseInt(c.sh(k.name, script), 10, 64)
		if want := gib << 30; err == nil && (size > want || size < want*8/10) {
			err = fmt.Errorf("claim %s has %d bytes, want about %d GiB", k.name, size, gib)
		}
		return err
	})
}

// startWriter makes the claim's pod write numbered blocks durably, behind the test data. It stops
// at the first error, or when /dev/shm/stop exists.
func (c cluster) startWriter(k claim) {
	c.Helper()
	c.sh(k.name, `cd /dev/shm; echo 0 >count; (
		n=0
		while [ ! -e stop ]; do
			printf '%-4095d\n' $n | dd of=`+k.file()+` bs=4096 seek=$((1024 + n)) iflag=fullblock conv=notrunc,fsync status=none || { echo "block $n failed" >&2; exit; }
			n=$((n + 1))
			echo $n >next && mv next count
			sleep 0.2
		done
		touch stopped) >/dev/null 2>errors &`)
}

// written returns the number of acknowledged blocks, and ends the test if the writer saw an error.
func (c cluster) written(k claim) int {
	c.Helper()
	out := c.sh(k.name, "cat /dev/shm/count /dev/shm/errors")
	n, err := strconv.Atoi(out)
	if err != nil {
		c.Fatalf("the writer on %s saw an error after block %s", k.name, out)
	}
	return n
}

// awaitWrites waits until each writer has completed a write that began after this call.
func (c cluster) awaitWrites(claims []claim) {
	c.Helper()
	for _, k := range claims {
		goal := c.written(k) + 2
		c.eventually(func() error {
			if n := c.written(k); n < goal {
				return fmt.Errorf("the writer on %s is stuck at block %d", k.name, n)
			}
			return nil
		})
	}
}

func (c cluster) stopWriter(k claim) (blocks int) {
	c.Helper()
	c.sh(k.name, "cd /dev/shm; touch stop; until [ -e stopped -o -s errors ]; do sleep 0.2; done")
	return c.written(k)
}

func (c cluster) expectBlocks(k claim, blocks int) {
	c.Helper()
	var want []string
	for n := range blocks {
		want = append(want, strconv.Itoa(n))
	}
	got := strings.Fields(c.sh(k.name, fmt.Sprintf("dd if=%s bs=4096 skip=1024 count=%d status=none | tr -d ' '", k.file(), blocks)))
	if !slices.Equal(got, want) {
		c.Errorf("claim %s: %d blocks were acknowledged, and it holds %.200q", k.name, blocks, strings.Join(got, " "))
	}
}
