package resp_test

import (
	"net"
	"strings"
	"testing"
)

func TestConfigRefusesWhatItWouldIgnore(t *testing.T) {
	o := startOurs(t)
	const failed = "-ERR CONFIG SET failed"
	for _, c := range [][2]string{
		{"requirepass secret", failed}, {"maxmemory 1gb", failed}, {"maxmemory-policy allkeys-lru", failed}, {"min-replicas-to-write 1", failed},
		{"timeout 30", failed}, {"maxclients 5", failed}, {"bind 0.0.0.0", failed}, {"dir /tmp", failed}, {"slowlog-log-slower-than 0", failed},
		{"notify-keyspace-events Km", failed}, {"lua-time-limit 0", failed}, {"proto-max-bulk-len 1", failed}, {"proto-max-bulk-len 2gb", failed},
		{"hz 5 hz 6", failed}, {"hz fast", failed}, {"lua-time-limit 7 requirepass secret", failed},
		{"maxmemory 0mb maxmemory-policy NoEviction appendonly yes", "OK"}, {"list-max-listpack-size -3", "OK"},
	} {
		o.Want(c[1], strings.Fields("CONFIG SET "+c[0])...)
	}
	_, port, _ := net.SplitHostPort(o.addr)
	for name, value := range map[string]string{"requirepass": "", "lua-time-limit": "5000", "maxmemory": "0", "port": port} {
		o.Want("["+name+" "+value+"]", "CONFIG", "GET", name)
	}
	for _, command := range []string{"CONFIG REWRITE", "CLIENT NO-EVICT ON", "CLIENT KILL ID 1 SKIPME perhaps", "BGSAVE NOW"} {
		o.Want("-ERR", strings.Fields(command)...)
	}
}
