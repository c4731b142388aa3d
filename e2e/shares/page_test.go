package shares_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var pages = []string{"nfs", "smb", "iscsi"}

// debianUnits are what the installation of a package starts.
var debianUnits = map[string]string{
	"nfs-ganesha": "rpcbind.socket rpcbind nfs-ganesha nfs-ganesha-lock", "samba": "smbd nmbd samba-ad-dc", "tgt": "tgt",
}

// block is a page's shell block that names its hosts.
type block struct {
	hosts    []int
	commands []string
}

// blocksOf returns the blocks of a page's section. The heading of the text before the first section is empty.
func blocksOf(t *testing.T, page, heading string) (blocks []block) {
	t.Helper()
	text, err := os.ReadFile(repo + "/docs/guide/" + page + ".md")
	must(t, err)
	section := string(text)
	if heading != "" {
		_, section, _ = strings.Cut(section, "\n## "+heading+"\n")
	}
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile("(?ms)^```sh\n# on (.*?)\n(.*?)\n```$").FindAllStringSubmatch(section, -1) {
		b := block{commands: strings.Split(m[2], "\n")}
		for address := range strings.SplitSeq(m[1], " and ") {
			b.hosts = append(b.hosts, int(address[len(address)-1]-'1'))
		}
		blocks = append(blocks, b)
	}
	if len(blocks) == 0 {
		t.Fatalf("%s.md has no commands under %q", page, heading)
	}
	return blocks
}

// follow runs blocks. The hosts have all packages already, so apt-get only checks their names and starts their units.
func (s *site) follow(blocks ...block) {
	s.t.Helper()
	for _, b := range blocks {
		for _, i := range b.hosts {
			for _, command := range b.commands {
				packages, installs := strings.CutPrefix(command, "sudo apt-get install -y ")
				if !installs {
					s.hosts[i].run(`sudo() { "$@"; }; ` + command)
					continue
				}
				for name := range strings.FieldsSeq(packages) {
					run(s.t, "dpkg-query", "--status", name)
					s.hosts[i].run("for unit in " + debianUnits[name] + "; do systemctl start $unit || true; done")
				}
			}
		}
	}
}

// Each page reaches a client with five commands at most, and no line hides several.
func TestFiveCommands(t *testing.T) {
	for _, page := range pages {
		commands := blocksOf(t, page, "")[0].commands
		if len(commands) > 5 || strings.ContainsAny(strings.Join(commands, ""), ";&|$`") {
			t.Errorf("%s.md begins with %q", page, commands)
		}
	}
}
