package lint

import (
	"flag"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write generated documents anew")

// formats lists where the formats are drawn, in the order of docs/internals/formats.md.
var formats = []struct{ title, file string }{
	{"Segments: batches and records", "internal/storage/segment/format.go"},
	{"Segments: footers", "internal/storage/segment/footer.go"},
	{"Segments: shards", "internal/storage/segment/shape.go"},
	{"Segments: how they are read after a crash", "internal/storage/segment/scan.go"},
	{"Disks: the superblock", "internal/storage/segment/super.go"},
	{"Disks: the state file", "internal/storage/node/states.go"},
	{"Disks: progress of the scrub", "internal/storage/node/scrub.go"},
	{"Disks: the list of nodes", "internal/cluster/disks/roster.go"},
	{"Disks: the counter", "internal/cluster/disks/counterfile.go"},
	{"Media: manifest, notes", "internal/medium/format.go"},
	{"Media: the segment table", "internal/medium/tableformat.go"},
	{"Media: remaps", "internal/medium/remap.go"},
	{"Media: coded segments", "internal/medium/encode.go"},
	{"Media: compressed segments", "internal/medium/compressformat.go"},
	{"Media: encryption", "internal/base/crypt/format.go"},
	{"Volumes: the map", "internal/medium/volume/format.go"},
	{"Pebble's files in a volume", "internal/medium/pebblefs/format.go"},
	{"File systems: the index", "internal/medium/fs/format.go"},
	{"File systems: sessions of mounts", "internal/medium/fs/sessionstore.go"},
	{"File systems: recovery of mounts", "internal/medium/fs/recoverystore.go"},
	{"Mounts: between relay and primary", "internal/gateway/fuse/control.go"},
	{"Databases: the index", "internal/medium/db/format.go"},
	{"Databases: Atoll's own payload of DUMP", "internal/gateway/resp/dump.go"},
	{"Databases: between gateway and primary", "internal/gateway/resp/muxdial.go"},
	{"Databases: frames of a link", "internal/base/mux/format.go"},
	{"MiMei: files named by their contents", "internal/gateway/mimei/mac.go"},
	{"MiMei: references", "internal/gateway/mimei/refs.go"},
	{"MiMei: media in the trash", "internal/gateway/mimei/trash.go"},
	{"MiMei: exports of media", "internal/gateway/mimei/stream.go"},
	{"Mirrors: between two clusters", "internal/backup/mirror/source.go"},
	{"Wire: frames between members", "internal/storage/wire/format.go"},
	{"NBD: memory shared with clients", "internal/gateway/nbd/shared.go"},
	{"NBD: attachments", "internal/gateway/nbd/attachment.go"},
	{"NBD: cached writes", "internal/gateway/nbd/durable.go"},
	{"NBD: readers", "internal/gateway/nbd/reader.go"},
	{"Gateways: locations for reads from replicas", "internal/medium/locate/format.go"},
	{"NBD: the gateways of a volume", "internal/catalog/volumegateways.go"},
	{"NBD: draining another gateway", "internal/server/frontend/nbd/drain.go"},
	{"Files: copies between primaries", "internal/gateway/http/treestream.go"},
	{"Files: moves between primaries", "internal/gateway/http/moveacross.go"},
	{"S3: labels of objects, rules of buckets", "internal/gateway/s3/label.go"},
	{"Grants and viewers", "internal/catalog/grants.go"},
	{"S3: access keys", "internal/catalog/accesskeys.go"},
	{"Servers: the history of load and capacity", "internal/cluster/history/format.go"},
	{"Remotes: copies in an object store", "internal/backup/remote/format.go"},
	{"Remotes: the description of a copy", "internal/backup/offsite/metadata.go"},
	{"Remotes: the description of a cluster", "internal/backup/offsite/cluster.go"},
	{"Catalog: keys and values", "internal/catalog/format.go"},
	{"Catalog: the webhook", "internal/catalog/webhook.go"},
	{"Catalog: alerts for the webhook", "internal/catalog/alerts.go"},
	{"Catalog: backups", "internal/catalog/backup.go"},
}

const formatsHead = `<!-- Generated from the code by "make docs". Do not edit. -->

# Formats

What Atoll writes to disks, to the network and to the catalog. Every format has a
magic number or kind, a version and checksums. The golden files in the packages'
testdata must stay readable, and every decoder is fuzzed. An older version is read,
or refused with a message that says so; nothing is rewritten in place.

Locations in a log (64 bits): ordinal of the segment (32), block in the segment
(16), check bits (16: CRC32C of the block, folded, mixed with medium and key).
`

// The document of formats says what the code says.
func TestFormatsDoc(t *testing.T) {
	var b strings.Builder
	b.WriteString(formatsHead)
	for _, f := range formats {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, f.file, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&b, "\n## %s\n\nFrom `%s`.\n", f.title, f.file)
		drawings := 0
		for _, c := range file.Comments {
			if text := c.Text(); strings.Contains(text, "\n\t") {
				b.WriteString("\n" + drawing(text))
				drawings++
			}
		}
		if drawings == 0 {
			t.Errorf("%s draws no format", f.file)
		}
	}
	const path = "docs/internals/formats.md"
	if *rewrite {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(have) != b.String() {
		t.Errorf(`%s is stale; run "make docs"`, path)
	}
}

// drawing turns a comment into Markdown: what is indented becomes a code block.
func drawing(text string) string {
	var b strings.Builder
	code, blanks := false, 0
	for _, l := range strings.Split(strings.TrimRight(text, "\n"), "\n") {
		if l == "" {
			blanks++
			continue
		}
		if indented := strings.HasPrefix(l, "\t"); indented != code {
			if code {
				b.WriteString("```\n\n")
			} else {
				b.WriteString("\n```\n")
			}
			code, blanks = indented, 0
		}
		b.WriteString(strings.Repeat("\n", blanks) + strings.TrimPrefix(l, "\t") + "\n")
		blanks = 0
	}
	if code {
		b.WriteString("```\n")
	}
	return b.String()
}
