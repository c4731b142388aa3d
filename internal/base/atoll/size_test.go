package atoll

import (
	"errors"
	"strings"
	"testing"
)

// Sizes read as people write them, and back as they were.
func TestSizes(t *testing.T) {
	for text, want := range map[string]int64{
		"0B": 0, "4096B": 4096, "1k": 1024, "1KiB": 1024, "1KB": 1000, "512M": 512 << 20, "10G": 10 << 30, "10GiB": 10 << 30,
		"10gib": 10 << 30, "10GB": 1e10, "1.5G": 3 << 29, "64T": 64 << 40, "0.5K": 512, "1P": 1 << 50, "4194304T": 1 << 62,
		"10 GiB": 10 << 30, " 10\u00a0G\r\n": 10 << 30, "10Gi": 10 << 30, "1.3G": 1395864371, "4.1GB": 41e8, "010K": 10 << 10, ".5K": 512, "5.K": 5 << 10,
		"1 EiB": 1 << 60, "512 bytes": 512, "0": 0, "10737418240": 10 << 30,
	} {
		got, err := ParseSize(text)
		if got != want || err != nil {
			t.Errorf("%s: %d, %v; want %d", text, got, err, want)
		}
		if back, err := ParseSize(FormatSize(got)); back != want || err != nil {
			t.Errorf("%s: %s reads as %d, %v", text, FormatSize(got), back, err)
		}
	}
	for _, text := range []string{"", "10", "G", "-1G", "+1G", "1,5G", "1 000 MB", "1048576", "100000000.5", "1G/s", "1GG", "1X", "1.2.3G", ".G", "1e3G", "١G", "1KIBI", "5000000T", "9999999999999999999B"} {
		if n, err := ParseSize(text); !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrTooLarge) {
			t.Errorf("%q: %d, %v", text, n, err)
		}
	}
	if _, err := ParseSize("10"); err == nil || !strings.Contains(err.Error(), "10G for GiB") {
		t.Errorf("a bare number: %v", err)
	}
}

func TestRelativeSizes(t *testing.T) {
	for text, want := range map[string]int64{"+1G": 11 << 30, " + 1 GiB": 11 << 30, "-1G": 9 << 30, "-10G": 0, "1G": 1 << 30} {
		if got, err := ParseNewSize(text, 10<<30); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"-11G", "+4E", "+1", "++1G", "+"} {
		if got, err := ParseNewSize(text, 10<<30); err == nil {
			t.Errorf("%q: %d", text, got)
		}
	}
}

func FuzzParseSize(f *testing.F) {
	for _, seed := range []string{"10G", "1.3 GiB", "4.1GB", "10737418240"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		n, err := ParseSize(text)
		if err != nil {
			return
		}
		if back, err := ParseSize(FormatSize(n)); n < 0 || back != n || err != nil {
			t.Errorf("%q is %d, which reads back as %d, %v", text, n, back, err)
		}
	})
}
