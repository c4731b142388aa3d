package rbd

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli"
)

// Besides its own options, rbd takes any setting of Ceph's client as --NAME VALUE. Most
// tune a connection that does not exist here; applySettings honours those that change what
// a command does.

// settingPrefixes begin the names of the client's settings; otherSettings are the rest.
// Settings such as setuser, which would have to be obeyed and are not, are left out.
const (
	settingPrefixes = "auth_ cephx_ client_ debug_ err_to_ log_ mon_ ms_ objecter_ rados_ rbd_"
	otherSettings   = "admin_socket admin_socket_mode crush_location fsid key no_config_file no_mon_config run_dir secret"
)

// booleanSettings need no value, and can be switched off as --no-NAME.
const booleanSettings = `auth_debug cephx_cluster_require_signatures cephx_require_signatures cephx_service_require_signatures
	cephx_sign_messages err_to_graylog err_to_stderr err_to_syslog log_coarse_timestamps log_flush_on_exit log_to_file log_to_graylog
	log_to_stderr log_to_syslog ms_bind_before_connect ms_bind_ipv4 ms_bind_ipv6 ms_bind_msgr1 ms_bind_msgr2 ms_bind_prefer_ipv4
	ms_crc_data ms_crc_header ms_learn_addr_from_peer ms_tcp_nodelay no_config_file no_mon_config rados_tracing
	rbd_auto_exclusive_lock_until_manual_request rbd_balance_parent_reads rbd_balance_snap_reads rbd_blkin_trace_all
	rbd_blocklist_on_break_lock rbd_cache rbd_cache_block_writes_upfront rbd_cache_writethrough_until_flush rbd_clone_copy_on_read
	rbd_disable_zero_copy_writes rbd_discard_on_zeroed_write_same rbd_enable_alloc_hint rbd_invalidate_object_map_on_timeout
	rbd_journal_object_writethrough_until_flush rbd_localize_parent_reads rbd_localize_snap_reads rbd_move_parent_to_trash_on_remove
	rbd_move_to_trash_on_remove rbd_non_blocking_aio rbd_parent_cache_enabled rbd_skip_partial_discard rbd_tracing rbd_validate_names
	rbd_validate_pool`

// among reports whether a word is in a list of words.
func among(word, list string) bool { return slices.Contains(strings.Fields(list), word) }

// settingName returns the setting that an option names, with underscores; "" if none.
func settingName(option string) string {
	name := strings.ReplaceAll(option, "-", "_")
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	if among(name, otherSettings) || slices.ContainsFunc(strings.Fields(settingPrefixes), begins) {
		return name
	}
	return ""
}

// parseBool reads the value of a switch; ok is false for any other word.
func parseBool(word string) (value, ok bool) {
	word = strings.ToLower(word)
	value = among(word, "true 1 yes on")
	return value, value || among(word, "false 0 no off")
}

func invalidArgument(option string) error {
	return &rbdFailure{1, fmt.Sprintf("the argument for option '--%s' is invalid", option)}
}

// refuse ends a command for an option that would have no effect in Atoll.
func (r *rbdCall) refuse(option, why string) error { return unsupported(option + ": " + why)(r) }

// applySettings turns the settings that are defaults of options into those options.
func (r *rbdCall) applySettings() error {
	if n, err := strconv.ParseUint(r.option("rbd_default_features"), 10, 64); err == nil {
		r.opts["rbd_default_features"] = []string{strings.Join(cli.FeatureNames(n), ",")}
	}
	for setting, option := range map[string]string{
		"rbd_default_order": "order", "rbd_default_features": "image-feature", "rbd_default_format": "image-format",
		"rbd_default_stripe_unit": "stripe-unit", "rbd_default_stripe_count": "stripe-count",
	} {
		if v := r.option(setting); v != "" && v != "0" && !r.has(option) {
			r.opts[option] = []string{v}
		}
	}
	for _, kind := range strings.Fields("iops read_iops write_iops bps read_bps write_bps") {
		if name := "rbd_qos_" + kind + "_limit"; r.has(name) && r.option(name) != "0" {
			return r.refuse("--"+name, `limits belong to an image; see "rbd config image set"`)
		}
	}
	if !r.has("timeout") {
		return nil
	}
	text := r.option("timeout")
	if strings.Trim(text, "0123456789.") == "" {
		text += "s"
	}
	d, err := atoll.ParseDuration(text)
	if err != nil {
		return invalidArgument("timeout")
	}
	if d > 0 {
		r.Timeout = d
	}
	return nil
}

// maxConfBytes is the largest configuration file that is read.
const maxConfBytes = 1 << 20

// readConf takes the server from the configuration file that --conf or --cluster names, so
// that a script for two clusters reaches two. Ceph skips these keys, and Atoll all others.
func (r *rbdCall) readConf() error {
	path := r.option("conf")
	if path == "" && r.has("cluster") {
		path = "/etc/ceph/" + r.option("cluster") + ".conf"
	}
	st, err := os.Stat(path)
	irregular := err == nil && !st.Mode().IsRegular()
	if errors.Is(err, iofs.ErrNotExist) || errors.Is(err, iofs.ErrPermission) || irregular {
		return nil
	}
	if err == nil && st.Size() > maxConfBytes {
		return rbdInvalid("configuration file %s is larger than %s", path, rbdSize(maxConfBytes))
	}
	text, err := textfile.Read(path)
	if err != nil {
		return rbdInvalid("read configuration: %v", err)
	}
	keys := map[string]*string{"atoll_server": &r.Server, "atoll_token_file": &r.TokenFile, "atoll_ca_file": &r.CAFile}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, "=")
		if to := keys[strings.Join(strings.Fields(key), "_")]; to != nil {
			unquoted := textfile.Value(value)
			if i := strings.IndexAny(unquoted, "#;"); i >= 0 && strings.HasPrefix(strings.TrimSpace(value), unquoted) {
				unquoted = strings.TrimSpace(unquoted[:i]) // Ceph's comments need no space before them
			}
			*to = unquoted
		}
	}
	return nil
}
