package resp

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
)

// CONFIG has three kinds of settings. The shared ones take effect (settings.go). Tuning changes nothing that a client of
// Redis could see either, so it is accepted. Every other setting describes Atoll, and takes no other value.

// tuningConfig has the settings that choose how Redis lays out its memory and files, and when it tidies them.
func tuningConfig() map[string]string {
	return map[string]string{
		"hash-max-listpack-entries": "512", "hash-max-listpack-value": "64", "hash-max-ziplist-entries": "512", "hash-max-ziplist-value": "64",
		"list-max-listpack-size": "-2", "list-max-ziplist-size": "-2", "list-compress-depth": "0", "set-max-intset-entries": "512", "stream-node-max-bytes": "4096",
		"zset-max-listpack-entries": "128", "zset-max-listpack-value": "64", "zset-max-ziplist-entries": "128", "zset-max-ziplist-value": "64",
		"lazyfree-lazy-user-del": "no", "lazyfree-lazy-expire": "no", "lazyfree-lazy-eviction": "no", "lazyfree-lazy-user-flush": "no", "lazyfree-lazy-server-del": "no",
		"activerehashing": "yes", "hz": "10", "auto-aof-rewrite-percentage": "100", "aof-use-rdb-preamble": "yes",
		"sanitize-dump-payload": "no", // Payloads are always checked.
	}
}

// defaultConfig has all the settings that tools ask for.
func defaultConfig(maxClients int) map[string]string {
	config := map[string]string{
		"notify-keyspace-events": "", "lua-time-limit": "5000", "proto-max-bulk-len": strconv.Itoa(maxBulk), "stream-node-max-entries": "100",

		"maxclients": strconv.Itoa(maxClients), "databases": strconv.Itoa(databases), "port": "6380", "bind": "127.0.0.1",
		"save": "", "appendonly": "yes", "appendfsync": "always", "dir": "/", "dbfilename": "", "timeout": "0", "tcp-keepalive": "300",
		"maxmemory": "0", "maxmemory-policy": "noeviction", "maxmemory-samples": "5", "client-query-buffer-limit": strconv.Itoa(maxRequest),
		"busy-reply-threshold": "5000", "min-slaves-to-write": "0", "min-slaves-max-lag": "10", "min-replicas-to-write": "0",
		"slowlog-log-slower-than": "-1", "slowlog-max-len": "128", "latency-monitor-threshold": "0",
		"client-output-buffer-limit": "normal 268435456 0 0 pubsub 33554432 0 0", "requirepass": "", "io-threads": "1", "cluster-enabled": "no",
		"rdbcompression": "yes", "close-on-oom": "yes", "maxmemory-clients": "0",
		"appendfilename": "", "repl-diskless-sync": "yes", "repl-diskless-sync-delay": "0", "loglevel": "notice", "unixsocket": "", "tcp-backlog": "511",
		"tracking-table-max-keys": "1000000",
	}
	maps.Copy(config, tuningConfig())
	return config
}

// alternative names what does the job of a setting that cannot be changed, or returns "".
func alternative(name string) string {
	return map[string]string{
		"requirepass":           "use 'atoll user passwd' and the server's --redis-auth users",
		"maxmemory":             "use 'atoll quota'",
		"maxmemory-policy":      "no key is ever evicted",
		"maxclients":            "use the server's --max-connections",
		"min-replicas-to-write": "use the database's setting min-replicas",
		"busy-reply-threshold":  "lua-time-limit stops long scripts",
		"save":                  "use 'atoll schedule'",
	}[name]
}

func (c *conn) configure(_ *db.Tx, a [][]byte) {
	s := c.l.s
	switch sub := a[1]; {
	case is(sub, "get") && len(a) > 2:
		c.getConfig(a[2:])
	case is(sub, "set") && len(a) > 3 && len(a)%2 == 0:
		if c.mayAdmin(sub) {
			c.setConfig(a[2:])
		}
	case is(sub, "resetstat") && len(a) == 2:
		c.survey(func(*survey) { // so that what other servers have counted until now is left out too
			c.running.calls-- // this one counts after the reset, as in Redis
			s.resetStats(c.stats())
			c.running.calls++
			c.ok()
		})
	case is(sub, "rewrite") && len(a) == 2:
		c.fail("ERR The server is running without a config file")
	case is(sub, "help"):
		c.help("CONFIG", "GET <pattern>", "RESETSTAT", "SET <directive> <value>")
	default:
		c.subcommand(a)
	}
}

// setting returns a setting's value. The address is the one that the client has connected to.
func (c *conn) setting(name string) string {
	switch host, port, err := net.SplitHostPort(c.at); {
	case err == nil && name == "bind":
		return host
	case err == nil && name == "port":
		return port
	}
	return c.l.s.config[name]
}

func (c *conn) getConfig(patterns [][]byte) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.l.s.config)), func(name string) bool {
		return !slices.ContainsFunc(patterns, func(p []byte) bool { return glob(bytes.ToLower(p), []byte(name)) })
	})
	c.mapping(len(names))
	for _, name := range names {
		c.text(name)
		c.text(c.setting(name))
	}
}

// setConfig sets pairs of names and values, all or none.
func (c *conn) setConfig(a [][]byte) {
	s, values := c.l.s, map[string]string{}
	for pair := range slices.Chunk(a, 2) {
		name, value := string(bytes.ToLower(pair[0])), string(pair[1])
		if _, ok := s.config[name]; !ok {
			c.fail("ERR Unknown option or number of arguments for CONFIG SET - '" + string(pair[0]) + "'")
			return
		}
		problem := c.configProblem(name, value)
		if _, twice := values[name]; twice {
			problem = "duplicate parameter"
		}
		if problem != "" {
			c.fail("ERR CONFIG SET failed (possibly related to argument '" + name + "') - " + problem)
			return
		}
		values[name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name == "notify-keyspace-events" {
			s.changeSetting(name, shortEvents(values[name]))
		} else if isShared(name) || isTuning(name) {
			s.changeSetting(name, values[name])
		}
	}
	c.ok()
	c.awaitLinks(s.o.Trusted)
}

func isTuning(name string) bool { return tuningConfig()[name] != "" }

func isInteger(text string) bool {
	_, err := strconv.Atoi(text)
	return err == nil
}

// configProblem says why a setting cannot have a value, or returns "".
func (c *conn) configProblem(name, value string) string {
	now, n := c.setting(name), parseMeasure(value)
	switch {
	case name == "notify-keyspace-events" && strings.Trim(value, "KEg$lshzxetdmnA") != "":
		return "Invalid event class character. Use 'Ag$lshzxeKEtmdn'."
	case name == "notify-keyspace-events" && strings.Contains(value, "m"):
		return "Atoll sends no events for missing keys"
	case name == "notify-keyspace-events", strings.EqualFold(value, now), n >= 0 && n == parseMeasure(now):
	case !isShared(name) && !isTuning(name):
		return strings.TrimSuffix(fmt.Sprintf("Atoll supports only the value %q; %s", now, alternative(name)), "; ")
	case n < 0 && (isShared(name) || isInteger(tuningConfig()[name]) && !isInteger(value)):
		return "argument must be a number or a memory value"
	case name == "proto-max-bulk-len" && (n < 1<<20 || n > maxRequest):
		return fmt.Sprintf("argument must be between %d and %d inclusive", 1<<20, maxRequest)
	case name == "lua-time-limit" && n == 0:
		return "every script has a time limit in Atoll"
	}
	return ""
}

// shortEvents leaves out the classes of events that A includes.
func shortEvents(classes string) string {
	if !strings.Contains(classes, "A") {
		return classes
	}
	return "A" + strings.Map(func(r rune) rune {
		if strings.ContainsRune("KEn", r) {
			return r
		}
		return -1
	}, classes)
}

// parseMeasure reads a number with or without a unit, -1 if it is none.
func parseMeasure(value string) int64 {
	value = strings.ToLower(value)
	digits := strings.TrimRight(value, "kmgb")
	n, err := strconv.ParseInt(digits, 10, 64)
	unit, ok := map[string]int64{"": 1, "b": 1, "k": 1000, "kb": 1 << 10, "m": 1e6, "mb": 1 << 20, "g": 1e9, "gb": 1 << 30}[value[len(digits):]]
	if err != nil || !ok || n < 0 || n > 1<<62/unit {
		return -1
	}
	return n * unit
}
