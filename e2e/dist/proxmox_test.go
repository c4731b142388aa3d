package dist_test

import (
	"testing"
)

// pveGuests stands for the service of Proxmox that stops its guests, one of which is slow to write its last block.
const pveGuests = `[Service]
RemainAfterExit=yes
ExecStart=true
ExecStop=sh -c 'sleep 2; dd if=/dev/urandom of=$(cat /run/device) bs=4k count=1 oflag=direct,sync && touch /run/written'
`

// A device outlives the service that attached it. When all stop, guests go first, then devices, and then the server.
// The package for Proxmox cannot be removed while it has a disk attached.
func TestProxmoxPackage(t *testing.T) {
	program, packages := unpackArchive(t), t.TempDir()
	run(t, "chmod", "755", packages)
	run(t, "cp", program, repo+"/deploy/systemd/atoll.service", packages)
	run(t, "install", "-m", "644", artefact(t, "atoll-proxmox-*.deb"), packages+"/plugin.deb")
	h := boot(t, "pve1", packages)
	h.run(`sudo install atoll /usr/bin; sudo cp atoll.service /etc/systemd/system
		sudo tee /etc/systemd/system/pve-guests.service <<'EOF'` + "\n" + pveGuests + `EOF
		sudo dpkg --force-depends --install plugin.deb
		sudo systemctl start pve-guests atoll
		sudo atoll volume create 'pve/vm-1-$x' 1M
		sudo mkdir -p /run/atoll-proxmox/disks/pve
		sudo systemd-run --unit pvedaemon -E 'DISK=pve/vm-1-$x' sh -c 'atoll volume attach "$DISK" --scope --link "/run/atoll-proxmox/disks/$DISK" >/run/device; echo attached >/run/said; exec sleep infinity'`)
	h.until("cat /run/said", "attached")
	contains(t, h.run("sudo systemctl show --property After pve-guests"), "atoll.service")
	h.run("sudo systemctl stop pvedaemon; sudo systemctl restart atoll; sudo dd if=/dev/zero of=$(cat /run/device) bs=4k count=1 oflag=direct,sync")
	contains(t, h.run("sudo systemctl list-units --full 'atoll-attach-*'"), "Atoll volume pve/vm-1-$x")
	h.run("sudo systemctl is-active remote-fs-pre.target")

	h.fails("sudo dpkg --remove atoll-proxmox", "is attached on this host")

	h.run("sudo systemctl stop pve-guests 'atoll-attach-*' atoll; [ -e /run/written ]; [ ! -L '/run/atoll-proxmox/disks/pve/vm-1-$x' ]")
	h.run("sudo systemctl start atoll; sudo atoll rm 'pve/vm-1-$x'; sudo dpkg --remove atoll-proxmox")
}
