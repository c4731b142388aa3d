package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/host/hosttest"
	"github.com/atollstore/atoll/internal/rdb/rdbtest"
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
			dir := b.TempDir()
			path := filepath.Join(dir, "dump.rdb")
			file, err := os.Create(path)
			if err == nil {
				err = writeRDB(file, megabytes*1e6/(size+24), size)
			}
			if err != nil || file.Close() != nil {
				b.Fatal(err)
			}
			begun := time.Now()
			redis := rdbtest.Start(b, rdbtest.Redis(b), nil, "--dir", dir)
			loading := time.Since(begun)
			redis.Stop()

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
		})
	}
}

// startForBenchmark starts a server with three nodes and 512 MiB of memory.
func startForBenchmark(b *testing.B) (socket string, pid int) {
	port, err := hosttest.Ports(3)
	if err != nil {
		b.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "at-") // short: paths of sockets are limited
	if err != nil {
		b.Fatal(err)
	}
	server := exec.Command(atollPath, "server", "--data", filepath.Join(dir, "d"), "--listen", fmt.Sprint("127.0.0.1:", port), "--nbd", "none", "--redis", "none", "--memory", "512M")
	server.Env = environ(dir)
	if err := server.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _, _, _ = server.Process.Kill(), server.Wait(), os.RemoveAll(dir) })
	socket = "unix:" + filepath.Join(dir, "d", "api.sock")
	rdbtest.Eventually(b, "the server is ready", func() bool { return exec.Command(atollPath, "db", "create", "db0", "--server", socket).Run() == nil })
	return socket, server.Process.Pid
}
