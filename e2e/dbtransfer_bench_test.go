package e2e_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
)

// BenchmarkDatabaseImport compares an import of 1 GB, or of ATOLL_IMPORT_MB, with the time that
// Redis takes to start from the same file. Run it with -benchtime 1x.
func BenchmarkDatabaseImport(b *testing.B) {
	megabytes, err := strconv.Atoi(os.Getenv("ATOLL_IMPORT_MB"))
	if err != nil {
		megabytes = 1000
	}
	for _, size := range []int{100, 1000, 100_000} {
		b.Run(fmt.Sprint("value=", size), func(b *testing.B) {
			measureImport(b, false, func(out io.Writer) error { return writeRDB(out, megabytes*1e6/(size+24), size) })
		})
	}
	for _, c := range []collections{{"hashes", rdb.Hash, 10, 40}, {"sorted-sets", rdb.SortedSet, 1000, 20}, {"lists", rdb.List, 1000, 100}} {
		b.Run(c.name, func(b *testing.B) {
			measureImport(b, true, func(out io.Writer) error { return c.write(out, megabytes*1e6) })
		})
	}
}

// collections is a shape of data: keys with a given number of random elements of a given size.
type collections struct {
	name           string
	typ            rdb.Type
	elements, size int
}

// write writes an RDB file of about the given size.
func (c collections) write(out io.Writer, bytes int) error {
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, c.size)
	w := rdb.NewWriter(out)
	w.Begin()
	for ; bytes > 0; bytes -= 24 {
		w.Key(fmt.Appendf(nil, "key:%016x", random.Uint64()), c.typ, 0)
		w.Count(int64(c.elements))
		for i := range c.elements {
			if c.typ == rdb.Hash {
				w.String(fmt.Append(nil, "field", i))
				bytes -= 8
			}
			_, _ = random.Read(value) // Read never fails.
			w.String(value)
			bytes -= c.size + 2
			if c.typ == rdb.SortedSet {
				w.Score(float64(random.Uint64() % 1e9))
				bytes -= 7
			}
		}
	}
	return w.End()
}

// measureImport compares the import of a file with Redis's loading. With pack, Redis first rewrites
// the file in its own encodings, which it loads faster.
func measureImport(b *testing.B, pack bool, write func(io.Writer) error) {
	dir := b.TempDir()
	path := filepath.Join(dir, "dump.rdb")
	file, err := os.Create(path)
	if err != nil {
		b.Fatal(err)
	}
	if err := errors.Join(write(file), file.Sync(), file.Close()); err != nil {
		b.Fatal(err)
	}
	if pack {
		redis := rdbtest.Start(b, rdbtest.Redis(b), nil, "--dir", dir)
		redis.Must("SAVE")
		redis.Stop()
	}
	loading := redisLoadingTime(b, dir)

	b.Cleanup(func() { b.ReportMetric(writeReplicas(b, path).Seconds(), "disk-s") }) // This runs after the server has stopped.
	socket, pid := startForBenchmark(b)
	for b.Loop() {
		if out, err := exec.Command(atollPath, "db", "import", path, "db0", "--overwrite", "--server", socket).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	b.ReportMetric(loading.Seconds(), "redis-s")
	b.ReportMetric(loading.Seconds()*float64(b.N)/b.Elapsed().Seconds(), "of-redis")
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	if _, err := fmt.Sscan(peak, &kib); err == nil {
		b.ReportMetric(kib/1024, "peak-MiB")
	}
}

// redisLoadingTime returns how long Redis says that it takes to load the snapshot in a directory,
// with no more checks than its default.
func redisLoadingTime(b *testing.B, dir string) time.Duration {
	redis := rdbtest.Start(b, rdbtest.Redis(b), nil, "--dir", dir, "--sanitize-dump-payload", "no")
	redis.Stop()
	log, err := os.ReadFile(filepath.Join(redis.Dir, "log"))
	var seconds float64
	if err == nil {
		_, rest, _ := strings.Cut(string(log), "DB loaded from disk:")
		_, err = fmt.Sscan(rest, &seconds)
	}
	if err != nil {
		b.Fatalf("%v: %s", err, log)
	}
	return time.Duration(seconds * float64(time.Second))
}

// writeReplicas returns how long the bare disk takes for three durable copies of a file.
func writeReplicas(b *testing.B, path string) time.Duration {
	begun := time.Now()
	for i := range 3 {
		if out, err := exec.Command("dd", "if="+path, fmt.Sprint("of=", path, i), "bs=8M", "oflag=direct", "conv=fdatasync").CombinedOutput(); err != nil {
			b.Errorf("%v: %s", err, out)
		}
	}
	return time.Since(begun)
}

// startForBenchmark starts a server with three nodes and 512 MiB of memory.
func startForBenchmark(b *testing.B) (socket string, pid int) {
	port, err := hosttest.Ports(3)
	if err != nil {
		b.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "at-") // The path must be short enough for a socket.
	if err != nil {
		b.Fatal(err)
	}
	server := exec.Command(atollPath, "server", "--data", filepath.Join(dir, "d"), "--listen", fmt.Sprint("127.0.0.1:", port), "--nbd", "none", "--redis", "none", "--memory", "512M")
	server.Env = environ(dir)
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	process, err := rig.Launch(b.Context(), server, filepath.Join(dir, "notify"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(process.Kill)
	socket = "unix:" + filepath.Join(dir, "d", "api.sock")
	if out, err := exec.Command(atollPath, "db", "create", "db0", "--server", socket).CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	return socket, process.Pid()
}
