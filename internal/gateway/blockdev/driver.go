package blockdev

import (
	"bytes"
	"context"
	"os/exec"
	"strconv"
	"time"
)

const (
	// driverDevices is how many devices the NBD driver is loaded with. Its own default is 16.
	driverDevices = 128
	// loadTimeout bounds the loading of the driver.
	loadTimeout = time.Minute
	// maxKernelTimeout is the longest timeout that the driver can hold: it counts ticks in 32 bits, up to 1,000 a second.
	maxKernelTimeout = 1193 * time.Hour
)

// loadDriver loads the NBD driver, and returns what modprobe has said. A number of devices in modprobe's
// configuration is kept.
func loadDriver() ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	args := []string{"nbd"}
	planned, _ := exec.CommandContext(ctx, "modprobe", "-D", "nbd").Output() // The second call reports any failure.
	if !bytes.Contains(planned, []byte("nbds_max=")) {
		args = append(args, "nbds_max="+strconv.Itoa(driverDevices))
	}
	return exec.CommandContext(ctx, "modprobe", args...).CombinedOutput()
}
