package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// manyDisks attaches more volumes than the NBD driver has devices by default, and writes its name to each.
func (g *guest) manyDisks() error {
	cli, err := g.commandLine()
	if err != nil {
		return err
	}
	if err := g.step("exhaust", func() error { return exhaustDevices(cli) }); err != nil {
		return err
	}
	if err := g.step("quota", func() error { return waitAtQuota(cli) }); err != nil {
		return err
	}
	for i := range number(g.args["disks"]) {
		name, device := fmt.Sprint("disk", i), fmt.Sprint("/dev/nbd", i)
		out, err := cli("volume", "attach", name, "--quiet", "--io-timeout", "1000h")
		if err != nil || out != device {
			return fmt.Errorf("%s is %q, want %s: %v", name, out, device, err)
		}
		if err := writeSync(device, []byte(name)); err != nil {
			return err
		}
	}
	if ms := number(attr("nbd0", "queue/io_timeout")); ms < 1000*3600*1000 {
		return fmt.Errorf("the kernel gives up after %d ms, sooner than the helper", ms)
	}
	return nil
}

// waitAtQuota checks that unflushed writes outlast a quota, and that only a forced detachment gives them up.
func waitAtQuota(cli func(args ...string) (string, error)) (err error) {
	const link, dataBytes = "/run/full.disk", 1 << 20
	run := func(command string) {
		if err == nil {
			_, err = cli(strings.Fields(command)...)
		}
	}
	// fill writes until the helper waits, and returns the last contents.
	fill := func() (data []byte) {
		run("volume attach full --driver nbd --wait-for-space --link " + link)
		run("quota full 4K")
		for i := byte(1); err == nil; i++ {
			data = bytes.Repeat([]byte{i}, dataBytes)
			if err = os.WriteFile(link, data, 0); err == nil && flushWaits(link, "/run/atoll/attach/full.log") {
				break
			}
		}
		return data
	}
	run("volume create full 4M")
	data := fill()
	run("quota full none")
	run("volume detach full")
	run("volume attach full --link " + link)
	if got, rerr := os.ReadFile(link); err == nil && !bytes.HasPrefix(got, data) {
		return fmt.Errorf("the writes that waited are lost: %v", rerr)
	}
	run("volume detach full")
	if fill(); err != nil {
		return err
	}
	if _, err := cli("volume", "detach", "full", "--force"); err == nil {
		return errors.New("a forced detachment does not report its lost writes")
	}
	if _, err := os.Lstat(link); !os.IsNotExist(err) || attr("nbd0", "size") != "0" {
		return fmt.Errorf("the device or its link is left: %v", err)
	}
	return nil
}

// flushWaits starts a flush of a device, and reports whether its helper logs a shortage before that ends.
func flushWaits(device, log string) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if f, err := os.Open(device); err == nil {
			_ = errors.Join(f.Sync(), f.Close()) // The detachment reports any error.
		}
	}()
	for !strings.Contains(read(log), "wait for space") {
		select {
		case <-done:
			return false
		case <-time.After(100 * time.Millisecond):
		}
	}
	return true
}

// exhaustDevices has the driver configured with one device, asks for a second, and unloads the driver.
func exhaustDevices(cli func(args ...string) (string, error)) error {
	const config, exhausted = "/etc/modprobe.d/nbd.conf", "all 1 NBD devices are in use"
	if err := errors.Join(os.MkdirAll("/etc/modprobe.d", 0o755), os.WriteFile(config, []byte("options nbd nbds_max=1\n"), 0o644)); err != nil {
		return err
	}
	if _, err := cli("volume", "attach", "disk0"); err != nil {
		return err
	}
	if _, err := cli("volume", "attach", "disk1", "--driver", "nbd"); !strings.Contains(fmt.Sprint(err), exhausted) {
		return fmt.Errorf("a second NBD device: %v", err)
	}
	if out, err := cli("volume", "attach", "disk1"); !strings.Contains(out, "is a loop device") || !strings.Contains(out, exhausted) {
		return fmt.Errorf("a second device of any kind: %q, %v", out, err)
	}
	for _, name := range []string{"disk0", "disk1"} {
		if _, err := cli("volume", "detach", name); err != nil {
			return err
		}
	}
	return errors.Join(unix.DeleteModule("nbd", 0), os.Remove(config))
}
