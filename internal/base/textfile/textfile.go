package textfile

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"golang.org/x/text/encoding/unicode"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MaxBytes is the size of the largest file that is read.
const MaxBytes = 1 << 20

// Read returns the text of a file or a pipe, as Decode does. The path may begin with "~".
func Read(path string) (string, error) {
	data, err := readBytes(path)
	if err != nil {
		return "", err
	}
	text, err := Decode(data)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

func readBytes(path string) ([]byte, error) {
	f, err := os.Open(ExpandHome(path))
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(f, MaxBytes+1))
	if len(data) > MaxBytes {
		err = fmt.Errorf("%s is larger than 1 MiB", path)
	}
	return data, errors.Join(err, f.Close())
}

// Decode returns text without a byte order mark and with "\n" at the ends of lines. It converts
// UTF-16 that has such a mark. Other bytes stay as they are, even if they are not UTF-8.
func Decode(data []byte) (string, error) {
	if IsUTF16(data) {
		var err error
		if data, err = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Bytes(data); err != nil {
			return "", fmt.Errorf("decode UTF-16: %v: %w", err, atoll.ErrInvalid)
		}
	}
	// Files that were concatenated have marks at the beginning of later lines too.
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
	text = strings.TrimLeft(strings.ReplaceAll(text, "\n\ufeff", "\n"), "\ufeff")
	if before, _, found := strings.Cut(text, "\x00"); found {
		return "", fmt.Errorf("line %d has a NUL byte; save the file as UTF-8: %w", strings.Count(before, "\n")+1, atoll.ErrInvalid)
	}
	return text, nil
}

// IsUTF16 reports whether data begins with a byte order mark of UTF-16.
func IsUTF16(data []byte) bool {
	return bytes.HasPrefix(data, []byte{0xff, 0xfe}) || bytes.HasPrefix(data, []byte{0xfe, 0xff})
}

// ExpandHome replaces a leading "~" or "~USER" by that home directory, as a shell does. A path
// that exists as it is written stays: it may hold data.
func ExpandHome(path string) string {
	rest, ok := strings.CutPrefix(path, "~")
	if !ok {
		return path
	}
	if _, err := os.Lstat(path); err == nil {
		return path
	}
	name, rest, _ := strings.Cut(filepath.ToSlash(rest), "/")
	if home, err := os.UserHomeDir(); name == "" && err == nil {
		return filepath.Join(home, rest)
	}
	owner, err := user.Lookup(name)
	if name == "" { // services often have no HOME
		owner, err = user.Current()
	}
	if err != nil {
		return path
	}
	return filepath.Join(owner.HomeDir, rest)
}

// Value returns a value without the spaces and quotes around it, and without a comment after it.
// A comment begins with "#" or ";" after a space or after the closing quote.
func Value(text string) string {
	trimmed := strings.TrimSpace(text)
	for _, quotes := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		rest, opened := strings.CutPrefix(trimmed, quotes[0])
		inside, after, closed := strings.Cut(rest, quotes[1])
		after = strings.TrimSpace(after)
		endsValue := after == "" || after[0] == '#' || after[0] == ';'
		if opened && closed && endsValue {
			return inside
		}
	}
	for _, comment := range []string{" #", "\t#", " ;", "\t;"} {
		text, _, _ = strings.Cut(text, comment)
	}
	return strings.TrimSpace(text)
}

// KeyPair is tls.LoadX509KeyPair for files as Read reads them.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair([]byte(cert), []byte(key))
}
