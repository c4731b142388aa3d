package cli

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// supportCommand is "atoll support".
func (a *App) supportCommand() *cobra.Command {
	var names bool
	cmd := &cobra.Command{
		Use:     "support [FILE]",
		Short:   "Collect a diagnostics bundle, without secrets",
		GroupID: "look",
		Long: `Collect diagnostics in one .tar.gz file: the server's status, settings, events,
metrics and stack traces, and facts about this machine. It contains no user data
and no secrets. Addresses and the names of volumes, users and machines are
replaced with consistent pseudonyms unless you pass --names. Review the file
before you share it.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := "atoll-support-" + time.Now().Format("20060102-150405") + ".tar.gz"
			if len(args) > 0 {
				path = args[0]
			}
			b := &bundle{at: time.Now()}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
			defer cancel()
			a.collect(ctx, b)
			if !names {
				b.redact()
			}
			if err := b.save(path); err != nil {
				return err
			}
			a.Hint("%s: %s", path, count(len(b.files), "file"))
			return nil
		},
	}
	cmd.Flags().BoolVar(&names, "names", false, "keep the real names and addresses")
	return cmd
}

// bundle is what support collects.
type bundle struct {
	at    time.Time
	files []bundled
	words map[string]string // what is replaced, and the kind of it
}

type bundled struct {
	name string
	text []byte
}

func (b *bundle) add(name string, text []byte, err error) {
	if err != nil {
		name, text = name+".error", []byte(err.Error()+"\n")
	}
	b.files = append(b.files, bundled{name, text})
}

// secret notes a word that is to be replaced.
func (b *bundle) secret(kind string, words ...string) {
	if b.words == nil {
		b.words = map[string]string{}
	}
	for _, w := range words {
		if w != "" && net.ParseIP(w) == nil || net.ParseIP(w) != nil && !net.ParseIP(w).IsLoopback() {
			b.words[w] = kind
		}
	}
}

// collect asks the server for all it can tell. What cannot be had is noted in the
// place of it: a bundle is wanted most when something does not work.
func (a *App) collect(ctx context.Context, b *bundle) {
	findings := machineFindings(".")
	server, _ := a.askServer(ctx)
	findings = append(findings, server...)
	b.message("doctor.json", &atollv1.DiagnoseResponse{Findings: findings}, nil)
	for _, f := range []string{"/proc/version", "/proc/meminfo", "/proc/loadavg", "/proc/mounts"} {
		text, err := os.ReadFile(f)
		b.add("machine/"+strings.TrimPrefix(f, "/proc/"), text, err)
	}
	if name, err := os.Hostname(); err == nil {
		b.secret("host", name)
	}
	c, err := a.Dial()
	if err != nil {
		b.add("server", nil, err)
		return
	}
	defer c.Close()
	status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	b.message("status.json", status, err)
	for _, p := range status.GetProcesses() {
		host, _, _ := net.SplitHostPort(p.Api)
		b.secret("host", p.Host, host)
	}
	nodes, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
	b.message("nodes.json", nodes, err)
	for _, n := range nodes.GetNodes() {
		host, _, _ := net.SplitHostPort(n.Address)
		b.secret("host", n.Host, host)
	}
	controllers, err := c.Members.ListControllers(ctx, &atollv1.ListControllersRequest{})
	b.message("controllers.json", controllers, err)
	config, err := c.Cluster.GetConfig(ctx, &atollv1.GetConfigRequest{})
	for _, s := range config.GetSettings() {
		if s.Key == webhookSetting {
			s.Value = "***"
		}
	}
	b.message("config.json", config, err)
	volumes, err := c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Limit: 1000})
	b.message("volumes.json", volumes, err)
	for _, v := range volumes.GetVolumes() {
		b.secret("volume", v.Name, v.Description)
		b.secret("user", v.Owner)
	}
	for _, kind := range []string{"fs", "db"} { // problems, events and metrics name them
		media, _ := c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Kind: kind, Limit: 1000})
		for _, v := range media.GetVolumes() {
			b.secret("volume", v.Name)
		}
	}
	users, err := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
	for _, u := range users.GetUsers() {
		b.secret("user", u.Name)
	}
	b.add("users", fmt.Appendf(nil, "%d\n", len(users.GetUsers())), err)
	delete(b.words, "root")
	a.collectEvents(ctx, c, b)
	for name, path := range map[string]string{"metrics.txt": "/metrics", "stacks.txt": "/debug/pprof/goroutine?debug=2", "heap.txt": "/debug/pprof/heap?debug=1"} {
		text, err := fetch(ctx, c, path)
		b.add(name, text, err)
	}
	slices.SortFunc(b.files, func(x, y bundled) int { return cmp.Compare(x.name, y.name) })
}

func (a *App) collectEvents(ctx context.Context, c *api.Client, b *bundle) {
	var text bytes.Buffer
	var failure error
	for e, err := range api.Messages(c.Members.ListEvents(ctx, &atollv1.ListEventsRequest{Limit: 1000})) {
		if failure = err; err != nil {
			break
		}
		if line, err := client.PlainJSON(e); err == nil {
			text.Write(append(line, '\n'))
		}
		if e.MediumKind != "" || e.Kind == "call" && !strings.HasPrefix(e.Object, "node ") {
			b.secret("name", e.Object, e.Related)
		}
		clientHost, _, _ := net.SplitHostPort(e.Address)
		b.secret("host", clientHost)
		if strings.Trim(e.Version, "0123456789") != "" {
			b.secret("name", e.Version)
		}
	}
	b.add("events.jsonl", text.Bytes(), failure)
}

func (b *bundle) message(name string, m proto.Message, err error) {
	var text []byte
	if err == nil {
		text, err = client.PlainJSON(m)
	}
	b.add(name, text, err)
}

// maxFetched bounds a page of the server in a bundle.
const maxFetched = 64 << 20

func fetch(ctx context.Context, c *api.Client, path string) ([]byte, error) {
	resp, err := c.Get(ctx, path)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxFetched))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("get %s: %s: %w", path, resp.Status, atoll.ErrUnavailable)
	}
	return text, err
}

// redact replaces the noted words, whole ones only, by others that are the same in
// all files of all bundles of one day, and what looks like a credential by nothing.
func (b *bundle) redact() {
	words := make([]string, 0, len(b.words))
	for w := range b.words {
		words = append(words, w)
	}
	slices.SortFunc(words, func(x, y string) int { return cmp.Or(cmp.Compare(len(y), len(x)), cmp.Compare(x, y)) })
	var pairs []string
	for _, w := range words {
		sum := sha256.Sum256([]byte(b.at.Format(time.DateOnly) + "\x00" + w))
		pairs = append(pairs, w, b.words[w]+"-"+hex.EncodeToString(sum[:4]))
	}
	credentials := regexp.MustCompile(`atoll1:[0-9a-f]{64}:[0-9a-f]+|A1[0-9a-f]{64}::[0-9a-f]+\.[a-z2-7]+`)
	for i := range b.files {
		text := credentials.ReplaceAll(b.files[i].text, []byte("***"))
		b.files[i].text = replaceWords(text, pairs)
	}
}

// replaceWords replaces each word of the pairs where no letter or digit is next to
// it.
func replaceWords(text []byte, pairs []string) []byte {
	inWord := func(c byte) bool {
		return c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c == '_' || c >= 0x80
	}
	for i := 0; i < len(pairs); i += 2 {
		word := []byte(pairs[i])
		var out []byte
		for from := 0; ; {
			at := bytes.Index(text[from:], word)
			if at < 0 {
				out = append(out, text[from:]...)
				break
			}
			at += from
			end := at + len(word)
			if at > 0 && inWord(text[at-1]) && inWord(word[0]) || end < len(text) && inWord(text[end]) && inWord(word[len(word)-1]) {
				out = append(out, text[from:at+1]...)
				from = at + 1
				continue
			}
			out = append(append(out, text[from:at]...), pairs[i+1]...)
			from = end
		}
		text = out
	}
	return text
}

// save writes the files as .tar.gz, readable by the user only.
func (b *bundle) save(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%s already exists: %w", path, atoll.ErrExist)
	}
	if err != nil {
		return fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	}
	z := gzip.NewWriter(f)
	t := tar.NewWriter(z)
	for _, e := range b.files {
		err = t.WriteHeader(&tar.Header{Name: "atoll-support/" + e.name, Mode: 0o600, Size: int64(len(e.text)), ModTime: b.at})
		if err == nil {
			_, err = t.Write(e.text)
		}
		if err != nil {
			break
		}
	}
	if err = errors.Join(err, t.Close(), z.Close(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
