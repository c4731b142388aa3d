package server

import (
	"cmp"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Machine is what a simulation replaces around a server. The zero value is the real machine.
// The data directory is always a real one.
type Machine struct {
	Net       host.Net
	NewPoller func() resp.Poller // NewPoller must be set with Net, for the event loop of Redis.
	Disks     disks.Dirs
	Store     kv.KV       // Store takes the place of the external etcd, which the settings must name.
	Kernel    fuse.Kernel // Kernel takes the mounts of file systems.
	Hostname  string
	BootID    string // BootID differs between machines, and between the boots of one.
	PID       int
	WallClock func() time.Time // WallClock takes the place of the time of day. Timers and the monotonic clock stay.
	Yield     func()           // Yield waits for the processor as other work would. The default is runtime.Gosched.

	CheckpointBytes int64          // A medium takes a checkpoint after this much log.
	ManifestAfter   int            // A medium writes a manifest once its head lists this many segments.
	ChainBlocks     int            // A batch of this many blocks passes from replica to replica.
	Stripes         int            // A connection to another server has up to this many stripes, or none if it is negative.
	StripeBytes     int            // A payload of this size goes to a stripe.
	StripeRate      int            // Stripes are used from so many bytes a second, or always if it is negative.
	MinReplicaRead  int            // Gateways read from replicas from this size on.
	RedisThreads    resp.Threads   // RedisThreads follow GOMAXPROCS, unless they or NewPoller are set.
	ObserveCipher   crypt.Observer // ObserveCipher sees all that media encrypt.
}

func (m Machine) withDefaults() Machine {
	m.Net = cmp.Or[host.Net](m.Net, host.TCP{})
	m.PID = cmp.Or(m.PID, os.Getpid())
	m.Stripes = cmp.Or(m.Stripes, wire.StripesFor(runtime.GOMAXPROCS(0)/procsPerCore))
	if m.Yield == nil {
		m.Yield = runtime.Gosched
	}
	if m.Hostname == "" {
		m.Hostname, _ = os.Hostname() // Without a name, the machine is known by its boot ID.
	}
	if m.BootID == "" {
		text, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // Without an ID, the machine is known by its name.
		m.BootID = strings.TrimSpace(string(text))
	}
	return m
}
