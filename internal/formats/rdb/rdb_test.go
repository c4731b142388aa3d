package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
)

var update = flag.Bool("update", false, "rewrite the golden files, with the servers of rdbtest.Programs")

// sample is what the golden files hold, and sampleItems what a Reader must make of it.
const sample = `SET int -70000
	SET text aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab
	PEXPIREAT text 4102444800123
	RPUSH list a 5 -4000 9000000000
	SADD ints 1 -40000
	SADD set x
	ZADD zset 1.5 m -inf n
	HSET hash f 1
	XADD stream 1-1 a b
	XADD stream 2-0 a c
	XADD stream 3-7 x y z 0
	XGROUP CREATE stream g 1-1
	XCLAIM stream g ann 0 1-1 FORCE TIME 1000 RETRYCOUNT 3
	SELECT 2
	SET other db`

const sampleItems = `0 hash: f=1
0 int: -70000
0 ints: -40000 1
0 list: a 5 -4000 9000000000
0 set: x
0 stream: 1-1[a b] 2-0[a c] 3-7[x y z 0] last=3-7,0-0,3 group=g,1-1 pending=1-1,1000,3 consumer=ann owns=1-1
0 text@4102444800123: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab
0 zset: n/-Inf m/1.5
2 other: db`

// listing describes items, one line for each key.
type listing struct {
	lines    []string
	database int64
	typ      Type
}

func (l *listing) visit(it *Item) error {
	var text string
	switch it.Kind {
	case Database:
		l.database = it.Number
	case Library:
		l.lines = append(l.lines, "library "+string(it.Value))
	case Key:
		l.typ = it.Type
		l.lines = append(l.lines, fmt.Sprintf("%d %s%s:", l.database, it.Name, at(it.Time)))
	case StringPart, Element:
		text = string(it.Value)
	case Member:
		if text = string(it.Name); l.typ == SortedSet {
			text += fmt.Sprint("/", it.Score)
		}
	case Field:
		text = fmt.Sprintf("%s=%s%s", it.Name, it.Value, at(it.Time))
	case Entry:
		text = fmt.Sprintf("%v%s", it.ID, it.Fields)
	case StreamState:
		text = fmt.Sprintf("last=%v,%v,%d", it.ID, it.Deleted, it.Number)
	case Group:
		text = fmt.Sprintf("group=%s,%v", it.Name, it.ID)
	case Pending:
		text = fmt.Sprintf("pending=%v,%d,%d", it.ID, it.Time, it.Number)
	case Consumer:
		text = "consumer=" + string(it.Name)
	case Owned:
		text = "owns=" + it.ID.String()
	case Idempotence:
		text = fmt.Sprint("idempotence=", it.Number)
	}
	if text != "" {
		l.lines[len(l.lines)-1] += " " + text
	}
	return nil
}

func at(ms int64) string {
	if ms == 0 {
		return ""
	}
	return fmt.Sprint("@", ms)
}

func list(source io.Reader) (string, error) {
	var l listing
	err := NewReader(source).Snapshot(l.visit)
	return strings.Join(slices.Sorted(slices.Values(l.lines)), "\n"), err
}

// extras returns commands for what only some servers have, and their items.
func extras(server string) (commands, items string) {
	const timed = "HSET timed a 1\nHPEXPIREAT timed 4102444800000 FIELDS 1 a\n"
	long := strings.Repeat("v", 70)
	switch server {
	case "valkey-9.1":
		return "SELECT 3\n" + timed, "\n3 timed: a=1@4102444800000"
	case "redis-8.8":
		return "SELECT 3\n" + timed + "HSET timed b 2\nHSET wide a " + long + "\nHPEXPIREAT wide 4102444800001 FIELDS 1 a\n" +
				"XADD x 1-1 a b\nXGROUP CREATE x g 0\nXREADGROUP GROUP g c STREAMS x >\nXNACK x g FAIL IDS 1 1-1",
			"\n3 timed: a=1@4102444800000 b=2\n3 wide: a=" + long + "@4102444800001\n3 x: 1-1[a b] last=1-1,0-0,1 group=g,1-1 pending=1-1,0,1 consumer=c"
	}
	return "", ""
}

func goldenFiles(t testing.TB) map[string][]byte {
	files := make(map[string][]byte)
	for _, server := range []string{"redis-6.2", "redis-7.0", "redis-8.8", "valkey-9.1"} {
		file, err := os.ReadFile(filepath.Join("testdata", server+".rdb"))
		if err != nil {
			t.Fatal(err)
		}
		files[server] = file
	}
	return files
}

func TestGoldenFiles(t *testing.T) {
	if *update {
		rdbtest.Each(t, func(t *testing.T, program string) {
			name, _ := rdbtest.Version(t, program)
			s := rdbtest.Start(t, program, nil)
			more, _ := extras(name)
			s.Run(sample + "\n" + more)
			if err := os.WriteFile(filepath.Join("testdata", name+".rdb"), s.Snapshot(), 0o644); err != nil {
				t.Fatal(err)
			}
		})
	}
	for server, file := range goldenFiles(t) {
		_, more := extras(server)
		for _, source := range []io.Reader{bytes.NewReader(file), iotest.OneByteReader(bytes.NewReader(file)), iotest.DataErrReader(bytes.NewReader(file))} {
			if have, err := list(source); err != nil || have != sampleItems+more {
				t.Errorf("%s: %v\n%s\nwant\n%s", server, err, have, sampleItems+more)
			}
		}
	}
}

func TestDamageIsRefusedWithItsOffset(t *testing.T) {
	for server, file := range goldenFiles(t) {
		for n := range len(file) {
			var e *Error
			if _, err := list(bytes.NewReader(file[:n])); !errors.As(err, &e) || e.Offset != int64(n) || !strings.Contains(err.Error(), "truncated") {
				t.Fatalf("%s cut to %d bytes: %v", server, n, err)
			}
			damaged := bytes.Clone(file)
			damaged[n] ^= 1 << (n % 8)
			if _, err := list(bytes.NewReader(damaged)); !errors.As(err, &e) {
				t.Fatalf("%s with a wrong bit in byte %d: %v", server, n, err)
			}
		}
	}
}

// file returns an RDB file without a checksum.
func file(header string, records ...string) io.Reader {
	return strings.NewReader(header + strings.Join(records, "") + "\xff\x00\x00\x00\x00\x00\x00\x00\x00")
}

func TestEncodingsThatNoServerWritesAnyMore(t *testing.T) {
	have, err := list(file("REDIS0009",
		"\x09\x01h\x0d\x02\x01a\x01\x02xyz\x01b\x00\x00\xff",
		"\x0a\x01l\x10\x10\x00\x00\x00\x0d\x00\x00\x00\x02\x00\x00\x01a\x03\xf3\xff",
		"\xfd\x00\x00\x00\x7f\x03\x01z\x02\x01m\x031.5\x01n\xfe"))
	if want := "0 h: a=x b=\n0 l: a 2\n0 z@2130706432000: m/1.5 n/+Inf"; err != nil || have != want {
		t.Errorf("%v\n%s\nwant\n%s", err, have, want)
	}
}

func TestBothFormsOfTheBackwardLength(t *testing.T) {
	member := strings.Repeat("x", 1<<14-1-5)
	for _, backward := range []string{"\x00\xff\xff", "\x7f\xff"} {
		body := "\x02\x00\xf0\xfa\x3f\x00\x00" + member + backward + "\x07\x01\xff"
		head := binary.BigEndian.AppendUint32([]byte("\x14\x01k\x80"), uint32(4+len(body)))
		have, err := list(file("REDIS0011", string(binary.LittleEndian.AppendUint32(head, uint32(4+len(body)))), body))
		if err != nil || have != "0 k: "+member+" 7" {
			t.Errorf("%q: %v", backward, err)
		}
	}
}

func TestRefusals(t *testing.T) {
	const jsonModule = "\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03"
	const huge = "\x81\x00\x00\x01\x00\x00\x00\x00\x00"
	for _, c := range []struct {
		source io.Reader
		kind   error
		want   string
	}{
		{file("REDIS0009", "\x07\x03doc"+jsonModule), atoll.ErrUnsupported, `offset 23, key "doc": a value of the module type ReJSON-RL`},
		{file("REDIS0009", "\xf7"+jsonModule+"\x09"), atoll.ErrCorrupt, "module ReJSON-RL have a value of the unknown type 9"},
		{file("REDIS0015", "\xf2"), atoll.ErrUnsupported, "hash templates"},
		{file("REDIS0015", "\x1e\x01k"), atoll.ErrUnsupported, `key "k": hash templates`},
		{file("REDIS0014", "\x1c\x01k"), atoll.ErrUnsupported, `offset 12, key "k": a value of the unknown type 28`},
		{file("VALKEY080", "\x18\x01k"), atoll.ErrUnsupported, "unknown type 24"},
		{file("REDIS0011", "\x16\x01k"), atoll.ErrUnsupported, "unknown type 22"},
		{file("REDIS0016"), atoll.ErrUnsupported, "RDB version 16"},
		{file("RIFF.WAVE"), atoll.ErrInvalid, "not an RDB file"},
		{file("REDIS0009", "\x00"+huge), atoll.ErrTooLarge, "announces 1099511627776 bytes"},
		{file("REDIS0009", "\x00\x01k"+huge), atoll.ErrTooLarge, "announces 1099511627776 bytes"},
		{file("REDIS0009", "\x00\x80\x1f\xff\xff\xff"), atoll.ErrCorrupt, "truncated"},
		{file("REDIS0009", "\x02\x01k"+huge+"\x01a"), atoll.ErrCorrupt, "does not begin a length"},
		{file("REDIS0009", "\x02\x01k\x01\xc3\x02\x80\x1f\xff\xff\xff\x00a"), atoll.ErrCorrupt, "does not have the size"},
		{file("REDIS0009", "\x00\x01k\xc3\x02\x03\x20\x00"), atoll.ErrCorrupt, "before its start"},
		{file("REDIS0009", "\x05\x01k\x01\x01m\x01\x00\x00\x00\x00\x00\xf8\x7f"), atoll.ErrCorrupt, "not a number"},
		{file("REDIS0011", "\x14\x01k\x0c\x0c\x00\x00\x00\x01\x00\xf0\xff\xff\xff\x1f\xff"), atoll.ErrCorrupt, "ends early"},
	} {
		r := NewReader(c.source)
		r.Reserve = func(n int64) error { return fmt.Errorf("%d bytes were reserved for a length that lies", n) }
		if err := r.Snapshot(func(*Item) error { return nil }); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
}

// One key, be it a single compressed string or a single listpack, passes without a large buffer.
func TestHugeKeysPassInParts(t *testing.T) {
	const runs, members = 40_000, 400_000
	long := binary.BigEndian.AppendUint32([]byte("\x00\x01s\xc3\x80"), 2+3*runs)
	long = append(binary.BigEndian.AppendUint32(append(long, length32), 1+264*runs), "\x00x"...)
	pack := binary.BigEndian.AppendUint32([]byte("\x14\x01p\x80"), 7+7*members)
	pack = append(binary.LittleEndian.AppendUint32(pack, 7+7*members), "\xff\xff"...)
	r := NewReader(file("REDIS0011", string(long), strings.Repeat("\xe0\xff\x00", runs), string(pack), strings.Repeat("\x85hello\x06", members), "\xff"))
	r.Reserve = func(n int64) error { return fmt.Errorf("%d bytes were reserved", n) }
	var size, count int
	err := r.Snapshot(func(it *Item) error {
		if it.Kind == StringPart && it.Number == int64(size) && len(it.Value) <= PartSize {
			size += bytes.Count(it.Value, []byte("x"))
		} else if it.Kind == Member && string(it.Name) == "hello" {
			count++
		}
		return nil
	})
	if err != nil || size != 1+264*runs || count != members {
		t.Errorf("%d bytes, %d members, %v", size, count, err)
	}
}

// What the Writer makes of a stream is read back, even when its consumers need several passes.
func TestStreamWithManyPendingEntries(t *testing.T) {
	const pending = 3 * gatheredIDs
	names := [][]byte{[]byte("a"), []byte("b"), []byte("c"), []byte("d")}
	g := GroupValue{Name: []byte("g"), Read: -1, Pending: func(yield func(Delivery) bool) {
		for i := uint64(0); i < pending && yield(Delivery{ID: ID{1, i}, Consumer: names[i%4]}); i++ {
		}
	}}
	for _, name := range names {
		g.Consumers = append(g.Consumers, ConsumerValue{Name: name, Pending: pending / 4})
	}
	p := AppendPayload(nil, Stream, func(w *Writer) {
		w.Stream(StreamValue{Entries: func(func(ID, [][]byte) bool) {}, Groups: []GroupValue{g}})
	})
	var consumer byte
	owned := 0
	err := Payload(p, 0, func(it *Item) error {
		if it.Kind == Consumer {
			consumer = it.Name[0]
		} else if it.Kind == Owned && names[it.ID.Seq%4][0] == consumer {
			owned++
		}
		return nil
	})
	if err != nil || owned != pending {
		t.Errorf("%d of %d entries have their consumer: %v", owned, pending, err)
	}
}

func TestPayloadStopsDecompressingAtItsLimit(t *testing.T) {
	p := []byte("\x00\xc3\x41\x2e\x80\x00\x00\x67\x21\x00x" + strings.Repeat("\xe0\xff\x00", 100) + "\x09\x00")
	p = binary.LittleEndian.AppendUint64(p, checksum(0, p))
	ignore := func(*Item) error { return nil }
	if whole, cut := Payload(p, 26401, ignore), Payload(p, 26400, ignore); whole != nil || !errors.Is(cut, atoll.ErrTooLarge) {
		t.Errorf("within the limit: %v; beyond it: %v", whole, cut)
	}
}

func TestCommands(t *testing.T) {
	const log = "#TS:1\r\n*2\r\n$3\r\nDEL\r\n$0\r\n\r\n"
	r := NewReader(strings.NewReader(log))
	if a, err := r.Command(); err != nil || fmt.Sprintf("%q", a) != `["DEL" ""]` {
		t.Errorf("%q, %v", a, err)
	}
	if _, err := r.Command(); err != io.EOF {
		t.Errorf("at the end: %v", err)
	}
	for text, want := range map[string]string{
		log[:len(log)-1]:            "offset 25: the data is truncated",
		"SET a b\r\n":               "offset 0: not a command",
		"*0\r\n":                    "announces 0 arguments",
		"*99999999\r\n":             "announces 99999999 arguments",
		"*1\r\n$-1\r\n":             "is no count",
		"*1\r\n$1\r\nab\r\n":        "longer than it announces",
		"*1\r\n$99999999999\r\nabc": "the limit is",
	} {
		if _, err := NewReader(strings.NewReader(text)).Command(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestManifest(t *testing.T) {
	have, err := Manifest(strings.NewReader("# note\nfile old seq 1 type h\nfile \"a b\\x21\" seq 2 type i startoffset 0\nfile base seq 2 type b\nfile c seq 3 type i\n"))
	if want := []string{"base", "a b!", "c"}; err != nil || !reflect.DeepEqual(have, want) {
		t.Errorf("%q, %v", have, err)
	}
	for _, text := range []string{"", "file ../x seq 1 type b", "file a/b seq 1 type b", "file x seq 1 type q", "file x type b\nfile y type b", "file"} {
		if names, err := Manifest(strings.NewReader(text)); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("%q: %q, %v", text, names, err)
		}
	}
}

func FuzzReader(f *testing.F) {
	for _, file := range goldenFiles(f) {
		f.Add(file)
	}
	f.Add(rdbtest.Encode("SET", "a", "b"))
	f.Add([]byte("file \"x\" seq 1 type b\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		whole, err := list(bytes.NewReader(data))
		if parts, other := list(iotest.OneByteReader(bytes.NewReader(data))); (err == nil) != (other == nil) || err == nil && parts != whole {
			t.Errorf("read whole: %v; read by bytes: %v", err, other)
		}
		if e := (*Error)(nil); err != nil && (!errors.As(err, &e) || e.Offset > int64(len(data))) {
			t.Errorf("an error without a place in the file: %v", err)
		}
		for r, err := NewReader(bytes.NewReader(data)), error(nil); err == nil; {
			_, err = r.Command()
		}
		p := binary.LittleEndian.AppendUint16(bytes.Clone(data), newestRedis)
		_ = Payload(binary.LittleEndian.AppendUint64(p, checksum(0, p)), 1<<20, new(listing).visit)
		_, _ = Manifest(bytes.NewReader(data))
	})
}
