package e2e_test

import (
	"archive/tar"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	iofs "io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// archiveIndexFile is the entry that says, as JSON, what an archive must hold.
const archiveIndexFile = "expected.json"

// packArchive writes an index and the given files and directories below dir as a .tar.zst, without sockets, owners and times.
func packArchive(t *testing.T, archive, dir string, index any, roots ...string) {
	t.Helper()
	text, err := json.MarshalIndent(index, "", "\t")
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, archiveIndexFile), text, 0o600))
	var headers []*tar.Header
	for _, root := range append(roots, archiveIndexFile) {
		must(t, iofs.WalkDir(os.DirFS(dir), root, func(name string, entry iofs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := entry.Info()
			switch {
			case err != nil:
				return err
			case entry.IsDir():
				headers = append(headers, &tar.Header{Typeflag: tar.TypeDir, Name: name, Mode: int64(info.Mode().Perm())})
			case entry.Type().IsRegular():
				headers = append(headers, &tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: int64(info.Mode().Perm()), Size: info.Size()})
			case entry.Type() != iofs.ModeSocket:
				t.Errorf("%s has the mode %v, which an archive cannot hold", name, info.Mode())
			}
			return nil
		}))
	}
	// The replicas of a segment have one name. Side by side, they compress to the size of one.
	slices.SortStableFunc(headers, func(a, b *tar.Header) int { return cmp.Compare(filepath.Base(a.Name), filepath.Base(b.Name)) })

	var packed bytes.Buffer
	compressor, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(4<<20))
	must(t, err)
	w := tar.NewWriter(compressor)
	for _, h := range headers {
		must(t, w.WriteHeader(h))
		if h.Typeflag == tar.TypeReg {
			f, err := os.Open(filepath.Join(dir, h.Name))
			must(t, err)
			_, err = io.Copy(w, f)
			must(t, errors.Join(err, f.Close()))
		}
	}
	must(t, errors.Join(w.Close(), compressor.Close()))
	must(t, os.MkdirAll(filepath.Dir(archive), 0o755))
	must(t, os.WriteFile(archive, packed.Bytes(), 0o644))
}

// unpackArchive unpacks what packArchive wrote into dir, and decodes its index.
func unpackArchive(t *testing.T, archive, dir string, index any) {
	t.Helper()
	packed, err := os.Open(archive)
	if err != nil {
		t.Fatalf("%v; scripts/record-release.sh records the archives of the last release", err)
	}
	defer packed.Close()
	unpackFiles(t, packed, dir)
	text, err := os.ReadFile(filepath.Join(dir, archiveIndexFile))
	must(t, err)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // A renamed field would otherwise go unchecked.
	must(t, decoder.Decode(index))
}

func unpackFiles(t *testing.T, archive io.Reader, dir string) {
	t.Helper()
	decompressor, err := zstd.NewReader(archive, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(false))
	must(t, err)
	defer decompressor.Close()
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	for r := tar.NewReader(decompressor); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		if h.Typeflag == tar.TypeDir {
			must(t, root.MkdirAll(h.Name, 0o700))
			continue
		}
		must(t, root.MkdirAll(filepath.Dir(h.Name), 0o700))
		f, err := root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, iofs.FileMode(h.Mode))
		must(t, err)
		must(t, errors.Join(writeSparse(f, r, h.Size), f.Close()))
	}
}

// writeSparse leaves holes for zeros, which are most of an open segment and of etcd's log.
func writeSparse(f *os.File, r io.Reader, size int64) error {
	buf, zeros := make([]byte, 64<<10), make([]byte, 64<<10)
	for off := int64(0); off < size; off += int64(len(buf)) {
		p := buf[:min(int64(len(buf)), size-off)]
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
		if bytes.Equal(p, zeros[:len(p)]) {
			continue
		}
		if _, err := f.WriteAt(p, off); err != nil {
			return err
		}
	}
	return f.Truncate(size)
}
