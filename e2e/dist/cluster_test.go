package dist_test

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// pageCommand is a line of the manual, and the index of the machine that it is for.
type pageCommand struct {
	machine int
	line    string
}

// pageCommands returns the commands of the shell blocks that begin with "# on 10.0.0.N".
func pageCommands(t *testing.T) (commands []pageCommand) {
	block := regexp.MustCompile("(?ms)^```sh\n# on 10\\.0\\.0\\.([1-3])\n(.*?)^```$")
	for _, m := range block.FindAllStringSubmatch(readFile(t, repo, "docs/admin/cluster-setup.md"), -1) {
		for line := range strings.Lines(m[2]) {
			commands = append(commands, pageCommand{int(m[1][0] - '1'), strings.TrimSpace(line)})
		}
	}
	return commands
}

// The page mounts a volume with its tenth command at the latest, and no line hides several.
func TestTenCommands(t *testing.T) {
	for i, c := range pageCommands(t) {
		if command, _, _ := strings.Cut(c.line, "#"); i == 10 || strings.ContainsAny(command, ";&|$`") {
			t.Fatalf("command %d: %s", i+1, c.line)
		}
		if strings.Contains(c.line, "--mount") {
			return
		}
	}
	t.Error("the page mounts no volume")
}

// The page's commands turn three empty machines into a cluster that admits no stranger, and whose mounted volume
// outlasts a restart of its server and the loss of a machine.
func TestClusterSetup(t *testing.T) {
	var hosts []*host
	for i := range 3 {
		hosts = append(hosts, boot(t, fmt.Sprint("host", i+1), distDir(t)))
	}
	connect(t, hosts...)
	first, third := hosts[0], hosts[2]
	t.Cleanup(func() { _, _ = first.try("sudo atoll volume detach data --force") })

	var tokens []string // tokens alternates the page's placeholders and their values.
	for _, c := range pageCommands(t) {
		h, line := hosts[c.machine], strings.ReplaceAll(c.line, "amd64", runtime.GOARCH)
		if h == third && strings.Contains(line, "atoll setup") { // A reader's usual mistakes come first.
			h.fails(strings.NewReplacer("TOKEN3", tokens[3], "10.0.0.3", "10.0.0.2").Replace(line), "not an address of this machine")
			h.fails(strings.ReplaceAll(line, "TOKEN3", tokens[1]), "token")
		}
		line = strings.NewReplacer(tokens...).Replace(line)
		out := h.run(line)
		t.Logf("host%d$ %s\n%s", c.machine+1, c.line, out)
		if _, name, ok := strings.Cut(line, "# prints "); ok {
			tokens = append(tokens, name, out)
		}
	}
	contains(t, first.run("findmnt --noheadings --output FSTYPE /mnt/data"), "ext4")
	first.until("sudo atoll status", "HEALTHY")
	contains(t, first.run("sudo atoll controller ls"), "host1", "host2", "host3")
	for _, h := range hosts {
		contains(t, h.run("sudo systemctl is-enabled atoll; sudo stat -c %a /etc/atoll/atoll.toml /var/lib/atoll"), "enabled\n600\n700")
	}

	first.run("echo secret-word | sudo atoll user add bob")
	third.run("sudo atoll certificate authority > ~/ca.pem")
	const list = "atoll volume ls --server https://10.0.0.1:7400 --ca-file ~/ca.pem"
	third.run("ATOLL_PASSWORD=secret-word " + list + " --user bob")
	third.fails("ATOLL_PASSWORD=wrong "+list+" --user bob", "exit status 5")
	third.fails(list, "exit status 5")
	third.fails("atoll volume ls --server http://10.0.0.1:7400", "exit status")

	const write = "head -c 4M /dev/urandom | sudo dd of=/mnt/data/%s conv=fsync status=none"
	first.run(fmt.Sprintf(write, "before"))
	first.run("sudo systemctl restart atoll")
	first.run(fmt.Sprintf(write, "restarted"))
	first.until("sudo atoll status", "HEALTHY")
	third.powerOff()
	first.run(fmt.Sprintf(write, "degraded"))
	sums := first.run("sha256sum /mnt/data/{before,restarted,degraded}")
	first.run("sudo atoll volume detach data")

	second := hosts[1]
	t.Cleanup(func() { _, _ = second.try("sudo atoll volume detach data --force") })
	second.run("sudo atoll volume attach data --mount /mnt/data")
	contains(t, second.run("sha256sum /mnt/data/{before,restarted,degraded}"), sums)
}
