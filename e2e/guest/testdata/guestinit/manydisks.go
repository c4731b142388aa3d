package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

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
