package listen

import (
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"
)

func TestTunnelsEndWithEtcd(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "etcd")
	etcd, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	m := &Members{log: slog.New(slog.DiscardHandler)}
	m.SetEtcd(socket)
	peer, accepted := net.Pipe()
	defer peer.Close()
	_ = peer.SetDeadline(time.Now().Add(time.Minute))
	go m.tunnel(t.Context(), accepted)
	if _, err := peer.Write([]byte("watch")); err != nil {
		t.Fatal(err)
	}
	m.SetEtcd("")
	wantClosed(t, peer, "a tunnel to an etcd that stops")
}
