package catalog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func TestMain(m *testing.M) {
	if socket := os.Getenv("ATOLL_TEST_OWNER_CHILD"); socket != "" {
		primaryChild(socket)
		return
	}
	code := m.Run()
	if code == 0 {
		err := hosttest.Leaks(
			goleak.IgnoreTopFunction("go.etcd.io/etcd/client/pkg/v3/fileutil.purgeFile.func1"),
			goleak.IgnoreTopFunction("gopkg.in/natefinch/lumberjack%2ev2.(*Logger).millRun"))
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

func testLog(t testing.TB) *slog.Logger {
	t.Helper()
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func testContext(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// privateDir returns a directory that only this user may enter, with a short
// path, for the sake of Unix sockets.
func privateDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "atoll-catalog-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func startEtcd(t testing.TB, opts kv.EtcdOptions) *kv.EtcdServer {
	t.Helper()
	s, err := kv.StartEtcd(testContext(t), opts)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func mustTxn(t *testing.T, kv KV, txn Txn) TxnResult {
	t.Helper()
	res, err := kv.Txn(testContext(t), txn)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

func wantErr(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("error %v, want %v", err, kind)
	}
}
