package fs

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestGoldenObject(t *testing.T) {
	r := sampleRecord()
	r.objectFields = objectFields{stamp: 1<<63 + 5, implicit: true, label: "label"}
	golden(t, "v2.inode", r.append(nil))
	if got, err := decodeRecord(r.append(nil)); err != nil || !reflect.DeepEqual(got, r) {
		t.Errorf("read %+v, %v", got, err)
	}
	if _, err := decodeRecord(r.append(nil)[:recordSize+objectFieldsSize+2]); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("a label that is cut short: %v", err)
	}
	golden(t, "v3.sorted", sortedKey(77, entry{kind: modeDir >> 12, name: "näme"}.sortedName()))
}

// inBubble runs a test in virtual time. cut cuts the power and opens the file system again.
func inBubble(t *testing.T, test func(t *testing.T, u *Client, cut func() *Client)) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		v := fstest.New(t, c)
		defer v.Close()
		f, err := Open(t.Context(), v.Volume, Options{})
		no(t, err)
		defer func() { f.Abort() }()
		test(t, f.Attach(ClientOptions{}), func() *Client {
			v.PowerCut(f.Abort, rand.New(rand.NewPCG(1, 1)))
			f, err = Open(t.Context(), v.Volume, Options{})
			no(t, err)
			return f.Attach(ClientOptions{})
		})
		no(t, f.Check(t.Context()))
	})
}

// Names from before the conversion, and every kind of change during and after it, end up in the second index.
func TestNamesAreSorted(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		random := rand.New(rand.NewPCG(1, 2))
		name := func() string { return fmt.Sprint(random.IntN(20), []string{"", ".", "0"}[random.IntN(3)]) }
		churn := func() {
			for range 100 { // Those that cannot be done fail.
				_, _ = u.Make(Root, name(), Make{Mode: []uint32{modeReg, modeDir}[random.IntN(2)]})
				_, _ = u.Unlink(Root, name()), u.Rmdir(Root, name())
				_ = u.Rename(Root, name(), Root, name(), []uint32{0, RenameExchange}[random.IntN(2)])
				_ = u.RenameWhiteout(Root, name(), Root, name(), 0, 0, 0)
			}
			var want []SortedEntry
			no(t, u.ReadDir(Root, 2, func(e *Entry) bool {
				want = append(want, SortedEntry{entry{name: e.Name, kind: uint8(e.Mode >> 12)}.sortedName(), e.Ino})
				return true
			}))
			slices.SortFunc(want, func(a, b SortedEntry) int { return bytes.Compare([]byte(a.Name), []byte(b.Name)) })
			if got, err := u.Sorted(Root, want[3].Name, len(want)-5); err != nil || !slices.Equal(got, want[3:len(want)-2]) {
				t.Fatalf("%d of %d entries, or another order: %v", len(got), len(want), err)
			}
		}
		for i := range sortBatch + 10 {
			_, err := u.Make(Root, fmt.Sprint("old", i), Make{})
			no(t, err)
		}
		churn()
		no(t, u.f.index.scan([]byte{keySorted}, []byte{keyAllSorted + 1}, func(k, _ []byte) (bool, error) {
			return false, fmt.Errorf("a file system that is no bucket has the key %q", k)
		}))
		no(t, u.f.BecomeBucket())
		u = cut()
		churn()
		if synctest.Wait(); !u.f.index.bucket.sorted.Load() {
			t.Fatal("the conversion has not ended")
		}
		churn()
	})
}

// What a reader has seen outlives a power cut, and a stamp never stands for two contents (F13).
func TestObjectsAfterAPowerCut(t *testing.T) {
	inBubble(t, func(t *testing.T, u *Client, cut func() *Client) {
		content := bytes.Repeat([]byte("data"), 5000)
		temp, err := u.Temp(Root, Make{})
		no(t, errors.Join(err, u.f.BecomeBucket(), u.Write(t.Context(), temp.Ino, content, 0, false)))
		_, err = u.Publish(t.Context(), temp.Ino, "label", Target{Dir: Root, Name: "k"})
		no(t, err)
		seen, err := u.FindObject(Root, "k")
		no(t, err)
		state := func() (Object, bool) {
			o, err := u.FindObject(Root, "k")
			no(t, err)
			got := make([]byte, len(content)+1)
			n, err := u.Peek(t.Context(), o.Ino, got, 0)
			no(t, err)
			return o, bytes.Equal(got[:n], content)
		}
		u = cut()
		if o, same := state(); o != seen || !same {
			t.Fatalf("found %+v with the same content: %v; want %+v", o, same, seen)
		}

		no(t, u.Write(t.Context(), seen.Ino, []byte("more"), 0, false))
		no(t, u.Barrier(t.Context(), seen.Ino)) // The page is durable, and the index is not.
		u = cut()
		if o, same := state(); (o.Stamp == seen.Stamp) != same {
			t.Errorf("the content is the same: %v; the stamp was %x and is %x", same, seen.Stamp, o.Stamp)
		}

		no(t, u.Write(t.Context(), seen.Ino, []byte("lost"), 0, false))
		lost, _ := state()
		_, err = u.SetAttr(t.Context(), seen.Ino, Set{Fields: SetMode}) // The index is durable, and the page is not.
		no(t, errors.Join(err, u.SyncObjects()))
		u = cut()
		if o, _ := state(); o.Stamp == lost.Stamp {
			t.Error("the stamp of a lost write has outlived it")
		}
	})
}
