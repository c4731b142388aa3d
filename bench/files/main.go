// Command files measures a mounted file system of Atoll beside a loopback of the
// FUSE library, the bare disk and, for reads and writes within a file, a volume of the
// same server: all on the same disk in the same run. It prints medians, ratios, and
// the processor time of an operation, in which a busy machine shows less. It needs
// root. Usage: make bench-files, or
//
//	go run ./bench/files -rounds 3 -only 'create|stat'
//
// The loopback passes each request on to files of the disk's own file system, and has
// the kernel read and write open ones by itself, which is as fast as the disk. Who has no
// such files cannot; so within a large file there is another loopback, "answering", that
// reads and writes itself: what it reaches is about the most that FUSE allows without
// checksums and the cluster's copies. Each workload runs on all targets before the next one
// does, so that what else the machine does meets them alike.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// target is a directory to work in, or a volume for fio.
type target struct {
	name, dir string
	volume    string // its address; the directory is only for notes then
	pid       int    // of who serves it, 0 for the kernel
	large     bool   // only for work within a large file
}

func main() {
	rounds := flag.Int("rounds", 3, "rounds; medians are reported")
	dir := flag.String("dir", ".", "directory on the disk to measure; the data go into a new one in it")
	only := flag.String("only", "", "regular expression: workloads to run")
	pick := flag.String("targets", "", "regular expression: targets to run")
	atoll := flag.String("atoll", "bin/atoll", "the binary to measure")
	loopback := flag.String("loopback", "", "serve this directory on the one that follows; for the program itself")
	answering := flag.Bool("answering", false, "have that loopback read and write itself")
	var z sizes
	flag.IntVar(&z.files, "files", 2000, "small files in a directory")
	flag.Int64Var(&z.bytes, "bytes", 128<<20, "size of the large file")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	if *loopback != "" {
		err = serveLoopback(ctx, *loopback, flag.Arg(0), *answering)
	} else {
		err = run(ctx, *atoll, *dir, *rounds, workloads(z), regexp.MustCompile(*only), regexp.MustCompile(*pick))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench files:", err)
		os.Exit(1)
	}
}

// serveLoopback mounts source on dir until the context ends. An answering one reads and
// writes itself.
func serveLoopback(ctx context.Context, source, dir string, answering bool) error {
	root, err := fs.NewLoopbackRoot(source)
	if err != nil {
		return err
	}
	second := time.Second
	o := fs.Options{AttrTimeout: &second, EntryTimeout: &second, MountOptions: fuse.MountOptions{
		DirectMountStrict: true, AllowOther: true, MaxWrite: 1 << 20, MaxBackground: 128, Options: []string{"default_permissions"},
		Logger: log.New(io.Discard, "", 0),
	}}
	if answering {
		o.DisabledCapabilities = fuse.CAP_PASSTHROUGH
	}
	server, err := fs.Mount(dir, root, &o)
	if err != nil {
		return err
	}
	if err := readAhead(dir); err != nil {
		return errors.Join(err, server.Unmount())
	}
	<-ctx.Done()
	return server.Unmount()
}

// readAhead has the kernel read as far ahead as on mounts of Atoll.
func readAhead(dir string) error {
	var st syscall.Stat_t
	if err := syscall.Stat(dir, &st); err != nil {
		return err
	}
	return os.WriteFile(fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", unix.Major(st.Dev), unix.Minor(st.Dev)), []byte("4096"), 0)
}

// run starts all targets and measures them in turn.
func run(ctx context.Context, atoll, dir string, rounds int, list []workload, filter, pick *regexp.Regexp) (err error) {
	if dir, err = os.MkdirTemp(dir, "bench-data-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	for _, sub := range []string{"bare", "loop-source", "loop", "answering-source", "answering", "atoll", "server", "volume"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			return err
		}
	}
	targets, end, err := start(ctx, atoll, dir)
	defer func() { err = errors.Join(err, end()) }()
	if err != nil {
		return err
	}
	targets = slices.DeleteFunc(targets, func(t target) bool { return !pick.MatchString(t.name) })
	list = slices.DeleteFunc(list, func(w workload) bool {
		return !filter.MatchString(w.name) && !slices.ContainsFunc(w.before, filter.MatchString)
	})
	results := map[string]map[string][]result{}
	for round := range rounds {
		if err := measure(ctx, targets, list, round, results); err != nil {
			return err
		}
	}
	report(targets, list, results)
	return nil
}

// measure is one round.
func measure(ctx context.Context, targets []target, list []workload, round int, results map[string]map[string][]result) error {
	dir := func(t target) string { return filepath.Join(t.dir, fmt.Sprint(round)) }
	for _, t := range targets {
		if err := os.Mkdir(dir(t), 0o755); err != nil {
			return err
		}
	}
	for _, w := range list {
		for i := range targets {
			t := targets[(i+round)%len(targets)]
			if t.large && !w.large {
				continue
			}
			r, err := timed(t, func() (float64, time.Duration, error) { return w.run(ctx, t, dir(t)) })
			if err != nil {
				return fmt.Errorf("%s on %s: %w", w.name, t.name, err)
			}
			fmt.Fprintf(os.Stderr, "round %d  %-28s %-10s %8.0f %-8s %6.0f µs of processor each\n", round+1, w.name, t.name, r.rate, w.unit, r.cpu)
			if results[w.name] == nil {
				results[w.name] = map[string][]result{}
			}
			results[w.name][t.name] = append(results[w.name][t.name], r)
		}
	}
	for _, t := range targets {
		if err := os.RemoveAll(dir(t)); err != nil {
			return err
		}
	}
	return nil
}

// report prints medians and how they compare.
func report(targets []target, list []workload, results map[string]map[string][]result) {
	fmt.Printf("%-38s", "")
	for _, t := range targets {
		fmt.Printf("%11s", t.name)
	}
	fmt.Printf("%13s%11s%9s   µs of processor each\n", "of loopback", "answering", "volume")
	for _, w := range list {
		r := results[w.name]
		fmt.Printf("%-38s", w.name+", "+w.unit)
		rates := map[string]float64{}
		for _, t := range targets {
			if r[t.name] == nil {
				fmt.Printf("%11s", "")
				continue
			}
			rates[t.name] = median(r[t.name], func(r result) float64 { return r.rate })
			fmt.Printf("%11.0f", rates[t.name])
		}
		for i, other := range []string{"loopback", "answering", "volume"} {
			text := ""
			if rates["atoll"] > 0 && rates[other] > 0 {
				text = fmt.Sprintf("%.2f", rates["atoll"]/rates[other])
			}
			fmt.Printf("%*s", 13-2*i, text)
		}
		fmt.Print("  ")
		for _, t := range targets {
			if r[t.name] != nil {
				fmt.Printf(" %s %.0f", t.name, median(r[t.name], func(r result) float64 { return r.cpu }))
			}
		}
		fmt.Println()
	}
}

func median(list []result, of func(result) float64) float64 {
	var v []float64
	for _, r := range list {
		v = append(v, of(r))
	}
	slices.Sort(v)
	return v[len(v)/2]
}

// start starts a server and the loopback and mounts both. end undoes it.
func start(ctx context.Context, atoll, dir string) (list []target, end func() error, err error) {
	var ends []func() error
	end = func() (err error) {
		for _, e := range slices.Backward(ends) {
			err = errors.Join(err, e())
		}
		return err
	}
	process := func(name string, args ...string) (pid int, err error) {
		logFile, err := os.Create(filepath.Join(dir, filepath.Base(name)+".log"))
		if err != nil {
			return 0, err
		}
		cmd := exec.Command(name, args...)
		cmd.Stdout, cmd.Stderr = logFile, logFile
		if err := cmd.Start(); err != nil {
			return 0, err
		}
		ends = append(ends, func() error {
			return errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait(), logFile.Close())
		})
		return cmd.Process.Pid, nil
	}
	self, err := os.Executable()
	if err != nil {
		return nil, end, err
	}
	loop, err := process(self, "-loopback", dir+"/loop-source", dir+"/loop")
	if err != nil {
		return nil, end, err
	}
	answering, err := process(self, "-answering", "-loopback", dir+"/answering-source", dir+"/answering")
	if err != nil {
		return nil, end, err
	}
	server, err := process(atoll, "server", "--data", dir+"/server", "--listen", "127.0.0.1:0", "--nbd", "none")
	if err != nil {
		return nil, end, err
	}
	client := func(args ...string) error {
		cmd := exec.CommandContext(ctx, atoll, append(args, "--server", "unix:"+dir+"/server/api.sock")...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Errorf("atoll %s: %w: %s", strings.Join(args, " "), err, out)
		}
		return nil
	}
	for range 100 {
		if err = client("status"); err == nil {
			break
		}
		<-time.After(100 * time.Millisecond)
	}
	for _, args := range [][]string{{"fs", "create", "files"}, {"mount", "files", dir + "/atoll"}, {"volume", "create", "disk", "4G", "--cache", "volatile"}} {
		if err == nil {
			err = client(args...)
		}
	}
	ends = append(ends, func() error { return syscall.Unmount(dir+"/atoll", syscall.MNT_DETACH) }) // a server that stops leaves it
	return []target{
		{name: "atoll", dir: dir + "/atoll", pid: server},
		{name: "loopback", dir: dir + "/loop", pid: loop},
		{name: "answering", dir: dir + "/answering", pid: answering, large: true},
		{name: "bare disk", dir: dir + "/bare"},
		{name: "volume", dir: dir + "/volume", pid: server, large: true, volume: "nbd+unix:///disk?socket=" + dir + "/server/nbd.sock"},
	}, end, err
}
