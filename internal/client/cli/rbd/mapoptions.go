package rbd

import (
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/client/cli"
)

// mapOptions are what the command line of "device map" or "device unmap" asks of a device.
type mapOptions struct {
	readOnly  bool
	exclusive bool          // nobody else may map the image meanwhile
	force     bool          // force unmaps the device even if it is open.
	timeout   time.Duration // timeout limits a request's wait for the cluster; it is 0 if not given.
}

// tuningOptions of the kernel's driver and of rbd-nbd concern their connection to Ceph, their queues and udev, and do
// not affect the data.
const tuningOptions = `abort_on_full alloc_size cephx_require_signatures cephx_sign_messages compression_hint cookie crc crush_location fsid
	ip lock_on_read lock_timeout max_part mount_timeout ms_mode name nbds_max nocephx_require_signatures nocephx_sign_messages nocrc noshare
	notcp_nodelay noudev osd_idle_ttl osdkeepalive queue_depth read_from_replica reattach-timeout rxbounce share tcp_nodelay try-netlink udev`

// whyNot returns why a map option cannot be obeyed, or "" if the option is not known.
func whyNot(name string) string {
	switch name {
	case "device":
		return "the first free device is used, and its name is printed"
	case "quiesce", "quiesce-hook":
		return "snapshots run no hooks; freeze the file system around them"
	case "show-cookie":
		return `devices have no cookie, and need no "rbd device attach"`
	case "notrim":
		return "the device takes discards; mount its file system with nodiscard"
	}
	return ""
}

// checkDeviceType looks at --device-type. Linux's two types give the same device.
func (r *rbdCall) checkDeviceType() error {
	if t := r.option("device-type"); t != "" && t != "krbd" && t != "nbd" {
		return r.refuse("--device-type "+t, "there is one kind of device")
	}
	return nil
}

// mapOptions reads the options of "device map", or of "device unmap". The last of ro and rw wins, and --read-only
// overrides both.
func (r *rbdCall) mapOptions(unmap bool) (o mapOptions, err error) {
	if err := r.checkDeviceType(); err != nil {
		return o, err
	}
	lists := r.opts["options"]
	if !unmap {
		lists = append([]string{r.option("rbd_default_map_options")}, lists...)
	}
	for _, name := range []string{"quiesce", "quiesce-hook", "show-cookie"} {
		if r.has(name) {
			return o, r.refuse("--"+name, whyNot(name))
		}
	}
	for word := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		name, value, _ := strings.Cut(word, "=")
		seconds, invalid := strconv.ParseUint(value, 10, 31)
		switch {
		case word == "ro", word == "read-only", word == "read_only":
			o.readOnly = true
		case word == "rw", word == "read_write":
			o.readOnly = false
		case word == "exclusive":
			o.exclusive = true
		case word == "force" && unmap:
			o.force = true
		case among(name, "osd_request_timeout io-timeout timeout") && invalid == nil:
			o.timeout = time.Duration(seconds) * time.Second
			if seconds == 0 || o.timeout > cli.MaxIOTimeout { // In rbd, 0 means no timeout.
				o.timeout = cli.MaxIOTimeout
			}
		case word == "", among(name, tuningOptions), settingName(name) != "":
		case strings.HasPrefix(name, "encryption-"): // going on would store the data in the clear
			return o, r.refuse(name, "images are not encrypted; use cryptsetup on the device")
		case whyNot(name) != "":
			return o, r.refuse("-o "+name, whyNot(name))
		default: // The option may change what the device is, as a misspelt "ro" would.
			return o, rbdInvalid("option '%s' of -o is not known, or its value is invalid", name)
		}
	}
	o.readOnly = o.readOnly || r.has("read-only")
	o.exclusive = o.exclusive || r.has("exclusive")
	return o, nil
}
