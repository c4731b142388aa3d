//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/server"
)

// checkMachine finds what would stop a server only after it has created or joined a cluster, when
// "atoll setup" can no longer change its settings.
func checkMachine(cfg *server.Config) error {
	for i := range 3 {
		if err := checkAddress("listen", listen.PortAfter(cfg.Listen, i)); err != nil {
			return err
		}
	}
	for _, gateway := range [][2]string{{"nbd", cfg.NBD}, {"redis", cfg.Redis}, {"s3", cfg.S3}} {
		if _, _, err := net.SplitHostPort(gateway[1]); err != nil || strings.HasPrefix(gateway[1], "unix:") || !slices.Contains(cfg.Roles, "gateway") {
			continue
		}
		if err := checkAddress(gateway[0], gateway[1]); err != nil {
			return err
		}
	}
	for _, dir := range append([]string{cfg.Data}, cfg.Disks...) {
		if err := checkWritable(dir); err != nil {
			return err
		}
	}
	return nil
}

// checkAddress binds the address of a setting for a moment, and accepts no connection.
func checkAddress(setting, addr string) error {
	name, _, _ := net.SplitHostPort(addr)
	l, err := net.Listen("tcp", addr)
	switch {
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return api.WithHint(fmt.Errorf("--%s: %s is not an address of this machine: %w", setting, name, atoll.ErrInvalid), `"ip address" lists them`)
	case errors.Is(err, unix.EADDRINUSE):
		hint := fmt.Sprintf("stop that program, or pass --%s HOST:PORT or --%[1]s none", setting)
		if setting == "listen" {
			hint = "stop that program, or pass --listen HOST:PORT; the next two ports are used too"
		}
		return api.WithHint(fmt.Errorf("--%s: another program listens on %s: %w", setting, addr, atoll.ErrBusy), hint)
	case err != nil:
		return fmt.Errorf("--%s: %v: %w", setting, err, atoll.ErrInvalid)
	}
	defer l.Close()
	return checkResolved(setting, name, l.Addr().(*net.TCPAddr).IP)
}

// checkResolved refuses a name that resolves to loopback, as the host name does on Debian.
func checkResolved(setting, name string, ip net.IP) error {
	if !ip.IsLoopback() || net.ParseIP(name) != nil || strings.EqualFold(name, "localhost") {
		return nil
	}
	return api.WithHint(fmt.Errorf("--%s: here %s is %v, which other machines cannot reach: %w", setting, name, ip, atoll.ErrInvalid),
		"give this machine's address in the network, or correct /etc/hosts")
}

// checkWritable checks a directory, or the parent in which it would be made.
func checkWritable(dir string) error {
	for at := dir; ; at = filepath.Dir(at) {
		err := unix.Access(at+"/.", unix.W_OK)
		if err == nil {
			return nil
		}
		if !errors.Is(err, fs.ErrNotExist) || at == filepath.Dir(at) {
			return fmt.Errorf("cannot write to directory %s: %v: %w", dir, err, atoll.ErrInvalid)
		}
	}
}
