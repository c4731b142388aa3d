package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/cgroup"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	mediasettings "github.com/atollstore/atoll/internal/cluster/settings"
	redisfront "github.com/atollstore/atoll/internal/server/frontend/redis"
)

// Config is what a server can be told. Each field has a flag (--disk-limit), an
// environment variable (ATOLL_DISK_LIMIT) and a key in the TOML file
// (disk-limit); flags win over the environment, that over the file.
type Config struct {
	Data       string   // directory for everything that is not on a disk of its own
	Disks      []string // one directory for each storage node
	Roles      []string // controller, node, gateway
	Listen     string   // control API; the next ports are wire and etcd peers
	Advertise  string   // host name or address that others reach this server by
	NBD        string   // NBD on TCP, empty for none
	Redis      string   // Redis's protocol on TCP, empty for none
	RedisAuth  string   // "users" makes Redis clients log in on loopback too.
	NBDSocket  string   // NBD on a Unix socket
	NBDAuth    string   // who is served over NBD on TCP: users, open, or empty for what fits the address
	TLSCert    string   // of the NBD server
	TLSKey     string
	TLSCA      string // clients must show a certificate of this authority
	Join       string // API address of a server of the cluster to join
	Token      string
	Etcd       []string      // external etcd endpoints instead of the embedded one
	Replicas   int           // default for new media, 0 = min(3, nodes)
	Memory     int64         // bytes that the process may have in all
	DiskLimit  int64         // bytes that a node may use, 0 = the disk
	Spare      int           // prewritten segment files kept ready on each disk
	Host, Rack string        // failure domains
	RepairFrom time.Duration // how long a node may be down before others take its place
	RepairRate int64         // bytes a second that one node copies for that at most, 0 = what it can
	EvictAfter time.Duration // how long a node keeps copies that it need not hold any more
	ScrubRate  int64         // bytes a second of each node that are verified in the background, 0 for none
	ScrubEvery time.Duration // between two rounds of that
	TrashKeep  time.Duration // how long removed media can be brought back; 0: not at all
	CurveAuth  string        // trust, strict, or empty for what fits the address
	CurveRoot  string        // root's password for Curve's clients, while the user root has none
	CurveSizes string        // lengths that Curve's clients may give volumes: curve or any
	CurveOpen  bool          // a refused open tells Curve's clients its true code
	CurveLimit bool          // volumes of Curve's clients get the limits that Curve computes
	Origins    []string      // of pages that may make the calls of MiMei
	LogLevel   string
	LogFormat  string

	// Peers are the API addresses of servers that form a cluster by themselves, with the secret in that file.
	Peers          []string
	PeerSecretFile string

	// ClientAdvertise is the host that clients are told for listeners on a wildcard address, if it is not Advertise.
	ClientAdvertise string

	RedisAdvertise    string               // RedisAdvertise is the host that Sentinel clients are told, if it is not the default.
	RedisPorts        redisfront.PortRange // RedisPorts are given to the databases that Sentinel clients ask for.
	RedisSentinelPort int                  // RedisSentinelPort is where the server calls itself a Sentinel, or 0.

	S3        string   // S3 is the address for S3 clients, or none.
	S3Domains []string // S3Domains are the names below which a host name is that of a bucket.

	// SharedNames are the host names and addresses of a load balancer in front of the servers.
	SharedNames []string

	// PublicCert and PublicKey are the files of a certificate for clients that ask for one of its names.
	PublicCert, PublicKey string

	// WebDAVOrigins are those of the web pages that may use the file systems over HTTP.
	WebDAVOrigins []string

	// MaxConnections limits the clients of NBD, of Redis, and of the API with the gateways on its port.
	MaxConnections int

	// ReplicaTimeout is how long a node may make no progress before writes go on with a replica fewer.
	ReplicaTimeout time.Duration

	// FollowAfter is the delay with which primaries follow their clients, or 0 if they do not.
	FollowAfter time.Duration

	// AutoFinalize raises the format level without "atoll cluster finalize".
	AutoFinalize bool

	// Key is where the cluster keys for encryption at rest come from.
	Key crypt.Source

	// PrivateMetrics says who must log in to see the metrics that name media.
	PrivateMetrics listen.Login

	// How to reach the external etcd, and whether controllers compact and defragment it.
	EtcdCA, EtcdCert, EtcdKey string
	EtcdUser, EtcdPassword    string
	EtcdPasswordFile          string
	EtcdQuota                 int64
	EtcdMaintain              bool

	added   []string // disks that were added while a server ran; from its data directory
	origins map[string]string
	nodes   int // node directories made under Data when Disks is empty

	memoryLimit int64 // memoryLimit is that of the process's cgroup, or 0.
}

// setting ties a key to a field.
type setting struct {
	key, def, usage string
	list, boolean   bool
	secret          bool
	set             func(*Config, string) error
	get             func(*Config) string
}

func str(field func(*Config) *string) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error { *field(c) = v; return nil },
		func(c *Config) string { return *field(c) }
}

func strs(field func(*Config) *[]string) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error { *field(c) = splitList(v); return nil },
		func(c *Config) string { return joinList(*field(c)) }
}

func num(field func(*Config) *int, low, high int) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error {
			n, err := strconv.Atoi(v)
			if err != nil || n < low || n > high {
				return fmt.Errorf("want a number from %d to %d: %w", low, high, atoll.ErrInvalid)
			}
			*field(c) = n
			return nil
		},
		func(c *Config) string { return strconv.Itoa(*field(c)) }
}

func boolean(field func(*Config) *bool) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error {
			b, err := strconv.ParseBool(v)
			if err != nil {
				return fmt.Errorf("want true or false: %w", atoll.ErrInvalid)
			}
			*field(c) = b
			return nil
		},
		func(c *Config) string { return strconv.FormatBool(*field(c)) }
}

// loginSwitch is boolean for a setting that requires a login or turns it off, and that may be empty.
func loginSwitch(field func(*Config) *listen.Login) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error { return field(c).SetSwitch(v) }, func(c *Config) string { return field(c).Switch() }
}

func size(field func(*Config) *int64, parse func(string) (int64, error)) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error {
			n, err := parse(v)
			if err != nil {
				return err
			}
			*field(c) = n
			return nil
		},
		func(c *Config) string { return atoll.FormatSize(*field(c)) }
}

func span(field func(*Config) *time.Duration) (func(*Config, string) error, func(*Config) string) {
	return func(c *Config, v string) error {
			d, err := atoll.ParseDuration(v)
			if err != nil {
				return err
			}
			*field(c) = d
			return nil
		},
		func(c *Config) string { return atoll.FormatDuration(*field(c)) }
}

// settings returns the table of all settings, in the order of help texts.
func settings() []setting {
	var out []setting
	add := func(key, def, usage string, set func(*Config, string) error, get func(*Config) string) *setting {
		out = append(out, setting{key: key, def: def, usage: usage, set: set, get: get})
		return &out[len(out)-1]
	}
	s, g := str(func(c *Config) *string { return &c.Data })
	add("data", defaultData(), "data directory: cluster metadata, keys and, without --disk, the storage nodes", s, g)
	s, g = strs(func(c *Config) *[]string { return &c.Disks })
	add("disk", "", "directory of a storage node, normally one per disk; repeatable (default: three under --data)", s, g).list = true
	s, g = strs(func(c *Config) *[]string { return &c.Roles })
	add("roles", "controller,node,gateway", "roles of this server: controller, node, gateway", s, g).list = true
	s, g = str(func(c *Config) *string { return &c.Listen })
	add("listen", "127.0.0.1:7400", "address of the control API (TLS only beyond loopback); the next two ports carry traffic between servers", s, g)
	s, g = str(func(c *Config) *string { return &c.Advertise })
	add("advertise", "", "host name or address at which other servers reach this one (default: that of --listen)", s, g)
	s, g = str(func(c *Config) *string { return &c.ClientAdvertise })
	add("client-advertise", "", "host name or address that clients are given for ports on a wildcard address, if servers have a network of their own (default: --advertise)", s, g)
	s, g = strs(func(c *Config) *[]string { return &c.SharedNames })
	add("shared-name", "", "host name or address of a load balancer in front of the servers; repeatable: the certificate carries all, and printed URLs the first", s, g).list = true
	s, g = str(func(c *Config) *string { return &c.PublicCert })
	add("tls-cert", "", "certificate and chain (PEM), such as a public CA's, for clients that connect by one of its names; reloaded when it changes", s, g)
	s, g = str(func(c *Config) *string { return &c.PublicKey })
	add("tls-key", "", "its key (PEM)", s, g)
	s, g = str(func(c *Config) *string { return &c.NBD })
	add("nbd", "127.0.0.1:10809", "TCP address for NBD, or none", s, g)
	s, g = str(func(c *Config) *string { return &c.NBDSocket })
	add("nbd-socket", "", "path of NBD's Unix socket (default: nbd.sock in the data directory)", s, g)
	s, g = str(func(c *Config) *string { return &c.NBDAuth })
	add("nbd-auth", "", "NBD access over TCP: users (each user's own volumes, by certificate or key) or open (any client that can connect) (default: users, except for root and the server's user and group on loopback)", s, g)
	s, g = str(func(c *Config) *string { return &c.TLSCert })
	add("nbd-tls-cert", "", "certificate (PEM) for NBD instead of the cluster's; makes TLS mandatory on TCP", s, g)
	s, g = str(func(c *Config) *string { return &c.TLSKey })
	add("nbd-tls-key", "", "its key (PEM)", s, g)
	s, g = str(func(c *Config) *string { return &c.TLSCA })
	add("nbd-tls-ca", "", "additional CA (PEM) for NBD client certificates; the common name is the user name", s, g)
	s, g = str(func(c *Config) *string { return &c.Redis })
	add("redis", "127.0.0.1:6380", "TCP address for Redis clients, or none; beyond loopback, clients must use TLS and log in as Atoll users", s, g)
	s, g = str(func(c *Config) *string { return &c.RedisAuth })
	add("redis-auth", "", "users makes all Redis clients log in (default: on loopback, root and the server's user and group need not, and act as root)", s, g)
	s, g = str(func(c *Config) *string { return &c.RedisAdvertise })
	add("redis-advertise", "", "host name or address at which Sentinel clients reach this server (default: that of --redis, or else --client-advertise)", s, g)
	add("redis-ports", "21000-21999", "TCP ports for the databases that Sentinel clients ask for, one for each name, or none",
		func(c *Config, v string) error { return c.RedisPorts.Set(v) }, func(c *Config) string { return c.RedisPorts.String() })
	s, g = num(func(c *Config) *int { return &c.RedisSentinelPort }, 0, 65535)
	add("redis-sentinel-port", "0", "further TCP port on the host of --redis that identifies itself as a Sentinel, which StackExchange.Redis needs; 0 is none", s, g)
	s, g = str(func(c *Config) *string { return &c.S3 })
	add("s3", "none", "TCP address for S3 clients, such as 127.0.0.1:9000, or none; beyond loopback, clients must use TLS", s, g)
	s, g = strs(func(c *Config) *[]string { return &c.S3Domains })
	add("s3-domain", "", "domain under which S3 clients may address a bucket as BUCKET.DOMAIN; repeatable: the certificate carries all", s, g).list = true
	s, g = num(func(c *Config) *int { return &c.MaxConnections }, 16, 1<<20)
	add("max-connections", "10000", "maximum concurrent connections on each of the API, Redis, S3 and NBD ports (NBD: at most 1024; API and S3: fewer if --memory is small)", s, g)
	s, g = loginSwitch(func(c *Config) *listen.Login { return &c.PrivateMetrics })
	add("private-metrics", "", "true shows the metrics that name media only to administrators and viewers who log in, false to everybody (default: also to root and the server's user and group on loopback)", s, g).boolean = true
	s, g = str(func(c *Config) *string { return &c.Join })
	add("join", "", "API address of a server in the cluster to join; later, where to look for controllers whose addresses have changed", s, g)
	s, g = str(func(c *Config) *string { return &c.Token })
	add("token", "", `join token from "atoll token create"`, s, g).secret = true
	s, g = strs(func(c *Config) *[]string { return &c.Peers })
	add("peers", "", "API addresses of all servers, which then form a cluster without join tokens; the same list at each", s, g).list = true
	s, g = str(func(c *Config) *string { return &c.PeerSecretFile })
	add("peer-secret-file", "", "file with the secret that the peers share, at least 32 random characters", s, g)
	s, g = strs(func(c *Config) *[]string { return &c.Etcd })
	add("etcd", "", "endpoints of an external etcd instead of the embedded one", s, g).list = true
	s, g = str(func(c *Config) *string { return &c.EtcdCA })
	add("etcd-ca", "", "CA (PEM) of the external etcd's certificates (default: the system's)", s, g)
	s, g = str(func(c *Config) *string { return &c.EtcdCert })
	add("etcd-cert", "", "client certificate (PEM) for the external etcd", s, g)
	s, g = str(func(c *Config) *string { return &c.EtcdKey })
	add("etcd-key", "", "its key (PEM)", s, g)
	s, g = str(func(c *Config) *string { return &c.EtcdUser })
	add("etcd-user", "", "user of the external etcd", s, g)
	s, g = str(func(c *Config) *string { return &c.EtcdPasswordFile })
	add("etcd-password-file", "", "file with that user's password", s, g)
	s, g = str(func(c *Config) *string { return &c.EtcdPassword })
	add("etcd-password", "", "that user's password; set it in the configuration file or the environment, because other processes can read flags", s, g).secret = true
	s, g = size(func(c *Config) *int64 { return &c.EtcdQuota }, atoll.ParseSize)
	add("etcd-quota", "2G", "--quota-backend-bytes of an external etcd before 3.6, which does not report it", s, g)
	s, g = boolean(func(c *Config) *bool { return &c.EtcdMaintain })
	add("etcd-maintain", "true", "controllers compact and defragment the external etcd and clear its NOSPACE alarm", s, g).boolean = true
	s, g = str(func(c *Config) *string { return &c.Key.File })
	add("key-file", "", `file with the cluster key from "atoll encryption keygen"; encrypts all new media`, s, g)
	s, g = str(func(c *Config) *string { return &c.Key.Command })
	add("key-command", "", "shell command that prints the cluster key, instead of --key-file", s, g).secret = true
	s, g = num(func(c *Config) *int { return &c.Replicas }, 0, atoll.MaxCopies)
	add("replicas", "0", "default replica count of new media (0: three, or the number of nodes if fewer)", s, g)
	add("replica-timeout", "5s", "how long a node may make no progress before writes go on with a replica fewer, 1s to 60s; the primary's value applies",
		func(c *Config, v string) (err error) {
			c.ReplicaTimeout, err = mediasettings.ParseReplicaTimeout(v)
			return err
		}, func(c *Config) string { return atoll.FormatDuration(c.ReplicaTimeout) })
	s, g = size(func(c *Config) *int64 { return &c.Memory }, atoll.ParseSize)
	add("memory", "1G", "memory limit of the whole server, at least 320M; the default is at most 80% of a cgroup's limit", s, g)
	s, g = size(func(c *Config) *int64 { return &c.DiskLimit }, atoll.ParseSize)
	add("disk-limit", "0B", "capacity limit of each storage node (0B: the whole disk)", s, g)
	s, g = num(func(c *Config) *int { return &c.Spare }, 0, 64)
	add("spare", "3", "prewritten 64 MiB segment files kept ready on each disk", s, g)
	s, g = str(func(c *Config) *string { return &c.Host })
	add("host", "", "name of this machine as a failure domain (default: the host name)", s, g)
	s, g = str(func(c *Config) *string { return &c.Rack })
	add("rack", "", "name of this machine's rack as a failure domain", s, g)
	s, g = span(func(c *Config) *time.Duration { return &c.RepairFrom })
	add("repair-after", "5m", "how long a node may be down before its data is repaired onto other nodes; the leader's value applies", s, g)
	s, g = size(func(c *Config) *int64 { return &c.RepairRate }, atoll.ParseRate)
	add("repair-rate", "0B", "repair bandwidth limit per node, in bytes per second (0B: unlimited while idle, a share under client load)", s, g)
	s, g = size(func(c *Config) *int64 { return &c.ScrubRate }, atoll.ParseRate)
	add("scrub-rate", "32M", "background scrub rate per node, in bytes per second; lower under client load (0B: no scrub)", s, g)
	s, g = span(func(c *Config) *time.Duration { return &c.ScrubEvery })
	add("scrub-every", "7d", "pause between a node's scrub passes", s, g)
	s, g = span(func(c *Config) *time.Duration { return &c.EvictAfter })
	add("evict-after", "10m", "how long a node keeps replicas that have moved to other nodes", s, g)
	s, g = span(func(c *Config) *time.Duration { return &c.FollowAfter })
	add("follow-after", "10s", "how long a medium's only busy clients are at another server before this one hands it over (0: never)", s, g)
	s, g = span(func(c *Config) *time.Duration { return &c.TrashKeep })
	add("trash-keep", "24h", "how long removed media stay in the trash (0: delete immediately)", s, g)
	s, g = boolean(func(c *Config) *bool { return &c.AutoFinalize })
	add("auto-finalize", "false", "finalize an upgrade as soon as all servers have it, which ends the way back; the leader's value applies", s, g).boolean = true
	s, g = str(func(c *Config) *string { return &c.CurveAuth })
	add("curve-auth", "", "authentication of Curve clients: trust (accept the stated user name) or strict (require a password) (default: strict, except for root and the server's user and group on loopback)", s, g)
	s, g = str(func(c *Config) *string { return &c.CurveRoot })
	add("curve-root-password", "", "root's password for Curve clients while the user root has none (default: Curve's default password)", s, g).secret = true
	s, g = str(func(c *Config) *string { return &c.CurveSizes })
	add("curve-sizes", "curve", "volume sizes allowed for Curve clients: curve (10 GiB to 20 TiB in steps of 1 GiB) or any", s, g)
	s, g = boolean(func(c *Config) *bool { return &c.CurveOpen })
	add("curve-precise-open", "false", "return the real error code to Curve clients when an open fails, instead of -2", s, g).boolean = true
	s, g = boolean(func(c *Config) *bool { return &c.CurveLimit })
	add("curve-default-limits", "false", "apply Curve's size-based rate limits to volumes that Curve clients create", s, g).boolean = true
	s, g = strs(func(c *Config) *[]string { return &c.Origins })
	add("mimei-origins", "", "web origins allowed to call the MiMei API, such as https://app.example:8443, or * for all; repeatable", s, g).list = true
	s, g = strs(func(c *Config) *[]string { return &c.WebDAVOrigins })
	add("webdav-origins", "", "web origins whose scripts may use WebDAV and the HTTP API of files (CORS), or * for all; repeatable", s, g).list = true
	s, g = str(func(c *Config) *string { return &c.LogLevel })
	add("log-level", "info", "debug, info, warn or error", s, g)
	s, g = str(func(c *Config) *string { return &c.LogFormat })
	add("log-format", "text", "text or json", s, g)
	return out
}

// defaultData is /var/lib/atoll for root, else in the user's data directory.
func defaultData() string {
	if os.Getuid() == 0 {
		return "/var/lib/atoll"
	}
	if d := os.Getenv("XDG_DATA_HOME"); d != "" {
		return filepath.Join(d, "atoll")
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, ".local", "share", "atoll")
	}
	return "atoll-data"
}

// AddFlags adds a flag for each setting to fs, and --config.
func AddFlags(fs *pflag.FlagSet) {
	fs.String("config", "", "TOML configuration file (env ATOLL_CONFIG; default: /etc/atoll/atoll.toml if it exists)")
	for _, s := range settings() {
		if s.list {
			fs.StringSlice(s.key, nil, s.usage)
			continue
		}
		fs.String(s.key, s.def, s.usage)
		if s.boolean {
			fs.Lookup(s.key).NoOptDefVal = "true"
		}
	}
}

// LoadConfig reads the settings: defaults, file, environment, flags. environ is
// as from os.Environ.
func LoadConfig(fs *pflag.FlagSet, environ []string) (*Config, error) {
	c := &Config{origins: map[string]string{}, nodes: 3}
	env := map[string]string{}
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok && strings.HasPrefix(k, "ATOLL_") {
			env[k] = v
		}
	}
	file, err := loadFile(fs, env)
	if err != nil {
		return nil, err
	}
	for _, s := range settings() {
		value, origin := s.def, "default"
		if v, ok := file.values[s.key]; ok {
			value, origin = v.text, fmt.Sprintf("file %s:%d", file.path, v.line)
		}
		name := variableOf(s.key)
		if v, ok := env[name]; ok {
			value, origin = v, "env "+name
		}
		if f := fs.Lookup(s.key); f != nil && f.Changed {
			value, origin = f.Value.String(), "flag --"+s.key
			if s.list {
				list, err := fs.GetStringSlice(s.key)
				if err != nil {
					return nil, fmt.Errorf("flag --%s: %w", s.key, err)
				}
				value = joinList(list)
			}
		}
		if s.secret && value == hiddenSecret {
			return nil, fmt.Errorf("setting %s (%s): %s is how Atoll hides a secret; put the real value there: %w", s.key, origin, value, atoll.ErrInvalid)
		}
		if err := s.set(c, value); err != nil {
			return nil, fmt.Errorf("setting %s = %q (%s): %w", s.key, value, origin, err)
		}
		c.origins[s.key] = origin
	}
	if err := c.absolute(); err != nil {
		return nil, err
	}
	c.completeAddresses()
	c.fitMemory(cgroup.MemoryLimit(os.DirFS("/")))
	return c, cmp.Or(c.check(), c.checkUnused(env))
}

// completeAddresses gives the default port to addresses without one.
func (c *Config) completeAddresses() {
	const apiPort = "7400"
	hostName := regexp.MustCompile(`^[\w.-]*[A-Za-z][\w.-]*$`) // A bare number is a port without a host.
	complete := func(addr *string, port string) {
		host := strings.TrimSuffix(strings.TrimPrefix(*addr, "["), "]")
		turnsOff := slices.Contains([]string{"none", "off", "no", "false", "disabled"}, strings.ToLower(host))
		if net.ParseIP(host) != nil || !turnsOff && hostName.MatchString(host) {
			*addr = net.JoinHostPort(host, port)
		}
	}
	c.Join = strings.TrimSuffix(strings.TrimPrefix(c.Join, "https://"), "/")
	complete(&c.Listen, apiPort)
	complete(&c.Join, apiPort)
	complete(&c.NBD, "10809")
	complete(&c.Redis, "6380")
	complete(&c.S3, "9000")
	for i := range c.Peers {
		complete(&c.Peers[i], apiPort)
	}
}

// absolute makes paths independent of the working directory.
func (c *Config) absolute() (err error) {
	paths := []*string{&c.Data, &c.NBDSocket, &c.PublicCert, &c.PublicKey, &c.TLSCert, &c.TLSKey, &c.TLSCA, &c.EtcdCA, &c.EtcdCert, &c.EtcdKey, &c.EtcdPasswordFile, &c.Key.File, &c.PeerSecretFile}
	for i := range c.Disks {
		paths = append(paths, &c.Disks[i])
	}
	for _, p := range paths {
		if *p == "" {
			continue
		}
		if *p, err = filepath.Abs(textfile.ExpandHome(*p)); err != nil {
			return fmt.Errorf("path %s: %w", *p, err)
		}
	}
	return nil
}

// check looks at what no single setting can know.
func (c *Config) check() error {
	for _, r := range c.Roles {
		if r != "controller" && r != "node" && r != "gateway" {
			return c.refuse("roles", "role %q: want controller, node or gateway", r)
		}
	}
	if len(c.Roles) == 0 {
		return fmt.Errorf("no role: want at least one of controller, node, gateway: %w", atoll.ErrInvalid)
	}
	for name, addr := range map[string]string{"listen": c.Listen, "nbd": c.NBD, "redis": c.Redis, "s3": c.S3} {
		if addr == "" || addr == "none" {
			continue
		}
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return c.refuse(name, "want host:port")
		}
	}
	if host, _, err := net.SplitHostPort(c.Listen); err == nil && c.Advertise == "" {
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			return c.refuse("listen", "it is a wildcard address; set --advertise to the address that other servers should use")
		}
	}
	if strings.ContainsAny(c.RedisAdvertise, ":/[], ") && net.ParseIP(c.RedisAdvertise) == nil {
		return c.refuse("redis-advertise", "want a host name or address, without a port")
	}
	if c.RedisSentinelPort != 0 && (c.Redis == "none" || c.RedisPorts == redisfront.PortRange{}) {
		return c.refuse("redis-sentinel-port", "the server is no Sentinel, because redis or redis-ports is none")
	}
	if c.RedisAuth != "" && c.RedisAuth != "users" {
		return c.refuse("redis-auth", "want users, or nothing")
	}
	if c.NBDAuth != "" && c.NBDAuth != "open" && c.NBDAuth != "users" {
		return c.refuse("nbd-auth", "want open or users")
	}
	if p := listen.PolicyFor(listen.LoginOf(c.NBDAuth), c.NBD); c.NBD != "none" && c.NBD != "" && p.TLS && !p.Login && (c.TLSCert == "" || c.TLSKey == "" || c.TLSCA == "") {
		return fmt.Errorf("setting nbd = %q is beyond loopback: --nbd-auth open then requires --nbd-tls-cert, --nbd-tls-key and --nbd-tls-ca to authenticate clients: %w", c.NBD, atoll.ErrDenied)
	}
	if (c.TLSCert == "") != (c.TLSKey == "") {
		return fmt.Errorf("--nbd-tls-cert and --nbd-tls-key must be given together: %w", atoll.ErrInvalid)
	}
	if (c.PublicCert == "") != (c.PublicKey == "") {
		return fmt.Errorf("--tls-cert and --tls-key must be given together: %w", atoll.ErrInvalid)
	}
	if len(c.Etcd) == 0 && c.EtcdCA+c.EtcdCert+c.EtcdKey+c.EtcdUser+c.EtcdPassword+c.EtcdPasswordFile != "" {
		return fmt.Errorf("external etcd settings require --etcd: %w", atoll.ErrInvalid)
	}
	if c.EtcdPassword != "" && c.EtcdPasswordFile != "" {
		return fmt.Errorf("--etcd-password and --etcd-password-file are mutually exclusive: %w", atoll.ErrInvalid)
	}
	if c.Key.File != "" && c.Key.Command != "" {
		return fmt.Errorf("--key-file and --key-command are mutually exclusive: %w", atoll.ErrInvalid)
	}
	if c.Memory < minMemorySetting {
		return c.refuse("memory", "want at least 64M")
	}
	if c.Join != "" && c.Token == "" {
		if _, err := os.Stat(filepath.Join(c.Data, member.RecordFile)); err != nil {
			return fmt.Errorf(`the first --join needs --token; create one on that cluster with "atoll token create": %w`, atoll.ErrInvalid)
		}
	}
	if c.CurveAuth != "" && c.CurveAuth != "trust" && c.CurveAuth != "strict" {
		return c.refuse("curve-auth", "want trust or strict")
	}
	if c.CurveSizes != "curve" && c.CurveSizes != "any" {
		return c.refuse("curve-sizes", "want curve or any")
	}
	for key, origins := range map[string][]string{"mimei-origins": c.Origins, "webdav-origins": c.WebDAVOrigins} {
		for _, o := range origins {
			if u, err := url.Parse(o); o != "*" && (err != nil || u.Host == "" || o != strings.ToLower(u.Scheme+"://"+u.Host)) {
				return c.refuse(key, "%q: want scheme://host[:port] in lower case, or *", o)
			}
		}
	}
	if new(slog.Level).UnmarshalText([]byte(c.LogLevel)) != nil {
		return c.refuse("log-level", "want debug, info, warn or error")
	}
	if c.LogFormat != "text" && c.LogFormat != "json" {
		return c.refuse("log-format", "want text or json")
	}
	if err := cmp.Or(c.checkSharedNames(), c.checkCertifiedHosts()); err != nil {
		return err
	}
	return c.checkPeers()
}

// has reports whether the server has the role.
func (c *Config) has(role string) bool {
	for _, r := range c.Roles {
		if r == role {
			return true
		}
	}
	return false
}

// Procs returns the GOMAXPROCS to run with on so many cores: twice the cores and at least four,
// because goroutines in short blocking system calls hold on to their processor
// and would starve those that fill the next batch.
func Procs(cores int) int { return max(4, procsPerCore*cores) }

const procsPerCore = 2

// DemoConfig is the configuration of "atoll demo": nodes directories under dir,
// each with its limit.
func DemoConfig(dir string, nodes int, listen, nbdAddr, s3Addr, limit string) (*Config, error) {
	c := &Config{origins: map[string]string{}, nodes: nodes}
	set := map[string]string{"data": dir, "listen": listen, "nbd": nbdAddr, "s3": s3Addr, "disk-limit": limit, "spare": "1", "memory": "512M"}
	for _, s := range settings() {
		value, origin := s.def, "default"
		if v, ok := set[s.key]; ok {
			value, origin = v, "demo"
		}
		if err := s.set(c, value); err != nil {
			return nil, fmt.Errorf("demo: %s = %q: %w", s.key, value, err)
		}
		c.origins[s.key] = origin
	}
	// Later demos find the nodes that were added to earlier ones.
	for ; ; c.nodes++ {
		if _, err := os.Stat(filepath.Join(dir, "disks", strconv.Itoa(c.nodes+1))); err != nil {
			return c, c.check()
		}
	}
}

// hiddenSecret is shown in the place of a secret.
const hiddenSecret = "***"

// Setting is a setting with its value and where that comes from.
type Setting struct{ Key, Value, Origin string }

// String returns the setting as a line of a configuration file.
func (s Setting) String() string { return fmt.Sprintf("%-13s = %-28q # %s", s.Key, s.Value, s.Origin) }

// Settings lists all settings. Secrets are not shown.
func (c *Config) Settings() []Setting {
	var out []Setting
	for _, s := range settings() {
		value := s.get(c)
		if s.secret && value != "" {
			value = hiddenSecret
		}
		out = append(out, Setting{s.key, value, c.origins[s.key]})
	}
	return out
}

// Config returns the settings that concern the server's place in the cluster.
func (c *Config) memberConfig() *member.Config {
	s3Host, _, _ := net.SplitHostPort(c.S3) // "none" has no host.
	return &member.Config{
		Data: c.Data, Host: c.Host, Roles: c.Roles, Listen: c.Listen, Advertise: c.Advertise, NBD: c.NBD, Join: c.Join, Token: c.Token,
		Etcd: c.Etcd, EtcdCA: c.EtcdCA, EtcdCert: c.EtcdCert, EtcdKey: c.EtcdKey, EtcdUser: c.EtcdUser, EtcdPassword: c.EtcdPassword,
		RedisHost: c.redisHost(), S3Host: s3Host, S3Domains: c.S3Domains, ClientAdvertise: c.ClientAdvertise, Peers: c.Peers,
		EtcdPasswordFile: c.EtcdPasswordFile, EtcdQuota: c.EtcdQuota, EtcdMaintain: c.EtcdMaintain, SharedNames: c.SharedNames,
	}
}

// disks returns the directories of the storage nodes.
func (c *Config) disks() []string {
	out := slices.Clone(c.Disks)
	if len(out) == 0 {
		out = make([]string, c.nodes)
		for i := range out {
			out[i] = filepath.Join(c.Data, "disks", fmt.Sprint(i+1))
		}
	}
	for _, p := range c.added {
		if !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}
