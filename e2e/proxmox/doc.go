// Package proxmox tests the plugin for Proxmox VE in deploy/proxmox without Proxmox's sources: its
// Perl code against a scripted atoll, and its LVM filter against LVM. "make suites-proxmox" runs the
// plugin in the real PVE::Storage, against servers and guests.
package proxmox
