package cli

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// The picture of top: rates over the interval, the busiest first, never wider than a
// terminal nor longer than asked for.
func TestTopPicture(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	load := func(at time.Time, n uint64) *atollv1.GetLoadResponse {
		r := &atollv1.GetLoadResponse{Time: timestamppb.New(at)}
		for i, name := range []string{"quiet", strings.Repeat("long/", 20) + "name", "busy"} {
			k := n * uint64(i*i)
			r.Media = append(r.Media, &atollv1.MediumLoad{Name: name, Server: "server-with-a-long-name", Reads: k, Writes: 2 * k, ReadBytes: k << 12, WrittenBytes: k << 13})
		}
		for id := range uint32(40) {
			r.Nodes = append(r.Nodes, &atollv1.NodeLoad{Id: id + 1, Host: "a-host-with-a-rather-long-name", Condition: "read-only", TotalBytes: 100 << 40, FreeBytes: 50 << 40, Segments: 123456})
		}
		return r
	}
	p := rates(load(at, 1000), load(at.Add(2*time.Second), 3000))
	if p.Volumes[0].Name != "busy" || p.Volumes[0].Reads != 4000 || p.Volumes[0].WrittenBytes != 8000<<12 || p.Volumes[2].Name != "quiet" {
		t.Errorf("rates %+v", p.Volumes)
	}
	text := p.text(24)
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(lines) > 24 || !strings.Contains(text, "busy") {
		t.Errorf("%d lines:\n%s", len(lines), text)
	}
	for _, l := range lines {
		if n := len([]rune(l)); n > client.Columns {
			t.Errorf("%d columns: %s", n, l)
		}
	}
	// A volume that moved, or was opened anew, begins at zero.
	if p := rates(load(at, 3000), load(at.Add(time.Second), 10)); p.Volumes[0].Reads != 40 {
		t.Errorf("after a new begin %+v", p.Volumes[0])
	}
}

// What is done to files: rates and means over the interval, from zero if the file system was
// opened anew.
func TestFileRates(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	load := func(at time.Time, n uint64) *atollv1.GetLoadResponse {
		return &atollv1.GetLoadResponse{Time: timestamppb.New(at), Media: []*atollv1.MediumLoad{
			{Name: "disk1", Server: "a"},
			{Name: "photos", Server: "b", Operations: []*atollv1.OperationLoad{{Name: "read", Count: n, Took: durationpb.New(time.Duration(n) * time.Millisecond)}, {Name: "write"}}},
		}}
	}
	p := fileRates("photos", load(at, 1000), load(at.Add(2*time.Second), 3000))
	if p == nil || p.Operations[0] != (fileRate{"read", 1000, time.Millisecond}) || p.Operations[1] != (fileRate{"write", 0, 0}) {
		t.Errorf("rates %+v", p)
	}
	if text := p.text(); !strings.Contains(text, "photos on b  1000 op/s") || !strings.Contains(text, "1ms") {
		t.Error(text)
	}
	if p := fileRates("photos", load(at, 3000), load(at.Add(time.Second), 10)); p.Operations[0].Rate != 10 {
		t.Errorf("after a new begin %+v", p)
	}
	if p := fileRates("disk1", load(at, 1), load(at, 1)); p != nil {
		t.Errorf("a volume has files: %+v", p)
	}
}

// No name and no secret is left in a bundle, and the same name is the same word in all
// of it.
func TestSupportRedacts(t *testing.T) {
	b := &bundle{at: time.Now()}
	b.secret("volume", "payroll", "a", "team/x")
	b.secret("host", "10.1.2.3", "127.0.0.1", "")
	b.add("x", []byte(`{"name":"payroll","n":"a","url":"nbd://10.1.2.3/payroll?x"} payrolls a.b team/x/y 110.1.2.30`), nil)
	b.add("y", []byte("payroll 127.0.0.1 atoll1:"+strings.Repeat("0a", 32)+":abcdef0123 A1"+strings.Repeat("0a", 32)+"::00aa.abc234"), nil)
	b.redact()
	x, y := string(b.files[0].text), string(b.files[1].text)
	alias := strings.Fields(y)[0]
	if strings.Count(x, alias) != 2 || !strings.HasPrefix(alias, "volume-") || strings.Contains(x, `"payroll"`) || strings.Contains(x, "/10.1.2.3/") {
		t.Errorf("%s\n%s", x, y)
	}
	if !strings.Contains(x, "payrolls") || !strings.Contains(x, "110.1.2.30") || !strings.Contains(y, "127.0.0.1") {
		t.Errorf("too much is gone: %s\n%s", x, y)
	}
	if strings.Contains(y, "abcdef0123") || strings.Contains(y, "abc234") {
		t.Errorf("a credential is left: %s", y)
	}
}

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 5, 6, 7, 8, 9, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"30m": now.Add(-30 * time.Minute), "2d": now.AddDate(0, 0, -2), "2026-01-31": time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC),
		"06:30": time.Date(2026, 5, 6, 6, 30, 0, 0, time.UTC), "2026-01-31T12:00:00Z": time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC),
	} {
		if got, err := parseSince(text, now); err != nil || !got.Equal(want) {
			t.Errorf("%s: %v %v", text, got, err)
		}
	}
	for _, bad := range []string{"", "someday", "-5m", "-3d", "5"} {
		if _, err := parseSince(bad, now); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}
