// Command bench measures Atoll beside the bare disk and other servers, on the same
// disk in the same run, and prints medians and ratios. docs/benchmarks.md has the method.
//
// Shared machines are noisy: rounds are interleaved (each target once per round)
// and only numbers of one run may be compared. Usage: make bench, or
//
//	go run ./bench -list
//	go run ./bench -only block
//	go run ./bench -only randwrite -targets 'three|floor' -before /tmp/atoll
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// options are the flags.
type options struct {
	bin, before  string
	dir          string
	profiles     string
	serverMemory string
	rounds       int
	mbits        int
	second       time.Duration // of each measurement of speed
	size         int64         // of a volume or large file on three servers
	scale        int64         // other sizes are divided by it
	only         *regexp.Regexp
	targets      *regexp.Regexp
	trialNames   regexp.Regexp
}

// part is a scenario with its defaults.
type part struct {
	scenario
	rounds int
	second time.Duration
	rows   []workload // that -only can choose among
}

// parts lists all scenarios, those on three servers first.
func parts() []part {
	all := []part{
		{scenario{"block", (*versionsBench).block}, 5, time.Second, blockRows},
		{scenario{"database", (*versionsBench).database}, 5, time.Second, databaseRows},
		{scenario{"mount", (*versionsBench).mount}, 5, time.Second, mountRows},
		{scenario{"filled", (*versionsBench).filled}, 5, 3 * time.Second, filledRows},
		{scenario{"delay", (*versionsBench).delay}, 5, time.Second, delayRows(nil)},
		{scenario{"crowd", (*versionsBench).crowd}, 5, 2 * time.Second, crowdRows},
		{scenario{"scan", (*versionsBench).scan}, 5, time.Second, scanRows},
		{scenario{"cost", (*versionsBench).cost}, 5, 2 * time.Second, costRows},
		{scenario{"ceilings", (*versionsBench).ceilings}, 5, 4 * time.Second, ceilingRows},
		{scenario{"classes", (*versionsBench).classes}, 5, time.Second, nil},
		{followScenario("volume", volumeSteps), 5, time.Second, nil},
		{followScenario("db", databaseSteps), 5, time.Second, nil},
		{followScenario("fs", mountSteps), 5, time.Second, nil},
		{hardwareScenario("hardware ssd", rig.SSD()), 3, 4 * time.Second, nil},
		{hardwareScenario("hardware hdd", rig.HardDisk()), 3, 10 * time.Second, nil},
		{compressionScenario("compression ssd", rig.SSD()), 2, 2 * time.Second, nil},
		{compressionScenario("compression hdd", rig.HardDisk()), 2, 2 * time.Second, nil},
		{rigScenario("flushes shared", (*versionsBench).sharedFlushes), 5, 4 * time.Second, nil},
		{rigScenario("flushes slow", (*versionsBench).slowFlushes), 5, 5 * time.Second, nil},
		{rigScenario("links peers", (*versionsBench).linkPeers), 5, 3 * time.Second, nil},
		{rigScenario("links six", (*versionsBench).sixServers), 5, 4 * time.Second, nil},
		{rigScenario("links gateway", (*versionsBench).throughGateway), 1, 2 * time.Second, nil},
		{codedScenario("coded links", 300, rig.SSD()), 1, time.Second, nil},
		{codedScenario("coded disks", 1000, narrowDisk()), 1, time.Second, nil},
		{rigScenario("commits", (*versionsBench).commits), 5, 2 * time.Second, nil},
		{rigScenario("overload", (*versionsBench).overload), 1, 30 * time.Second, nil},
		{scenario{"idle servers", (*versionsBench).idleServers}, 1, 5 * time.Minute, nil},
	}
	for _, s := range scenarios {
		all = append(all, part{s, 3, 5 * time.Second, nil})
	}
	return all
}

// names returns what -only is matched against.
func (p part) names() []string {
	if p.rows == nil {
		return []string{p.name}
	}
	var names []string
	for _, row := range p.rows {
		names = append(names, p.name+" "+row.name)
	}
	return names
}

func main() {
	rig.ServeDisk()
	o, list, err := parseFlags()
	switch {
	case err != nil:
	case list:
		for _, p := range parts() {
			for _, name := range p.names() {
				fmt.Println(name)
			}
		}
	default:
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed output must not skip the cleanup
		if err = run(ctx, o); ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		stop()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parseFlags() (o options, list bool, err error) {
	flag.BoolVar(&list, "list", false, "print the names that -only chooses from")
	only := flag.String("only", "", "regular expression: scenarios and rows to run")
	targets := flag.String("targets", "", "regular expression: targets of the scenarios on three servers: three, gateway,\none, floor, bare, qemu-nbd, ceph, redis; only if named: writeback;\nof s3 peers: atoll, minio, garage, radosgw; only if named: unsynced;\nof links peers: atoll, ceph, minio; of coded: atoll, minio; of overload: atoll, ceph")
	flag.IntVar(&o.rounds, "rounds", 0, "rounds; medians are reported (default 5 on three servers, otherwise 3)")
	seconds := flag.Float64("seconds", 0, "seconds for each measurement (default 1 to 5, by scenario)")
	size := flag.String("size", "1G", "size of a volume or large file on three servers")
	flag.IntVar(&o.mbits, "mbits", 0, "Mbit/s of a link (default 1000 in links peers, 100 in the other links scenarios)")
	flag.TextVar(&o.trialNames, "figures", regexp.MustCompile(""), "regular expression: figures of links peers and links six;\nrows of overload, such as 'hard disks, restart'")
	flag.Int64Var(&o.scale, "scale", 1, "divide all other sizes and counts")
	flag.StringVar(&o.serverMemory, "memory", "320M", "memory of a server in block, mount, filled and delay;\nlittle, so that reads reach the disk")
	flag.StringVar(&o.dir, "dir", ".", "directory on the disk to measure; the data go into a new one in it")
	flag.StringVar(&o.bin, "atoll", "bin/atoll", "the binary to measure")
	flag.StringVar(&o.before, "before", "", "a second binary, for targets named three-before and so on")
	flag.StringVar(&o.profiles, "profiles", "", "directory for the servers' CPU profiles, taken in an extra round")
	flag.Parse()
	if flag.NArg() > 0 {
		return o, list, fmt.Errorf("unexpected argument %q; see -help", flag.Arg(0))
	}
	if min(o.rounds, o.mbits) < 0 || o.scale < 1 || !(*seconds == 0 || *seconds >= 0.01 && *seconds <= 3600) {
		return o, list, errors.New("-rounds, -mbits and -scale are at least 1, and -seconds is 0.01 to 3600")
	}
	o.second = time.Duration(*seconds * float64(time.Second))
	if o.size, err = atoll.ParseSize(*size); err != nil || o.size < 16*piece || o.size%piece != 0 {
		return o, list, fmt.Errorf("-size %s: want whole MiB, at least 16M", *size)
	}
	if o.only, err = regexp.Compile(*only); err != nil {
		return o, list, fmt.Errorf("-only: %w", err)
	}
	if o.targets, err = regexp.Compile(*targets); err != nil {
		return o, list, fmt.Errorf("-targets: %w", err)
	}
	for _, path := range []*string{&o.bin, &o.before, &o.dir} {
		if *path == "" || list {
			continue
		}
		if *path, err = filepath.Abs(*path); err == nil {
			_, err = os.Stat(*path)
		}
		if err != nil {
			return o, list, err
		}
	}
	return o, list, nil
}

// run measures the chosen scenarios. Their data take at most 40 GiB at once.
func run(ctx context.Context, o options) (err error) {
	chosen := slices.DeleteFunc(parts(), func(p part) bool { return !slices.ContainsFunc(p.names(), o.only.MatchString) })
	if len(chosen) == 0 {
		return fmt.Errorf("-only %s matches nothing; see -list", o.only)
	}
	if o.dir, err = os.MkdirTemp(cmp.Or(o.dir, "."), "bench-data-"); err != nil {
		return fmt.Errorf("make a directory for data: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	for _, p := range chosen {
		b := &versionsBench{options: o}
		b.rounds, b.second = cmp.Or(o.rounds, p.rounds), cmp.Or(o.second, p.second)
		start := time.Now()
		failure := p.run(b, ctx)
		b.table.print(os.Stdout, p.name) // also what was measured before an error
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(failure, errSkipped) {
			fmt.Printf("%s is %v\n", p.name, failure)
		} else if failure != nil { // the others can be measured all the same
			failure = fmt.Errorf("%s: %w", p.name, failure)
			b.tell("%v", failure)
			err = errors.Join(err, failure)
		}
		b.tell("%s took %s", p.name, time.Since(start).Round(time.Second))
	}
	return err
}
