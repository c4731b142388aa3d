package atoll

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

const (
	maxSize = 1 << 62
	// minBareSize is the least number but 0 that needs no unit. Smaller ones may mean MiB, as for
	// rbd, or GiB, as for Curve; this many of those exceed every limit.
	minBareSize = 100_000_000
	// maxQuantityText is the length in bytes of the longest size or duration that is read.
	maxQuantityText = 100
)

// ParseSize reads a size: 10G, 10Gi and "10 GiB" are powers of 1024, 10GB is a power of 1000,
// and 4096B is bytes. A fraction of a byte is dropped. A number without a unit is refused,
// unless it is 0 or can only be bytes. ErrInvalid, ErrTooLarge.
func ParseSize(s string) (int64, error) {
	if len(s) > maxQuantityText {
		return 0, fmt.Errorf("size %.20q… is longer than %d bytes: %w", s, maxQuantityText, ErrInvalid)
	}
	number, rest := cutNumber(strings.TrimSpace(s))
	if strings.HasPrefix(rest, ",") {
		return 0, fmt.Errorf("size %q: a comma is ambiguous; write fractions with a point and thousands without separators: %w", s, ErrInvalid)
	}
	value, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, fmt.Errorf("size %q: want a number with a unit, such as 512M or 10G: %w", s, ErrInvalid)
	}
	if rest == "" && value.Sign() != 0 && (!value.IsInt() || value.Cmp(big.NewRat(minBareSize, 1)) < 0) {
		return 0, fmt.Errorf("size %q has no unit: write %sG for GiB, or %sB for bytes: %w", s, number, number, ErrInvalid)
	}
	unit, ok := unitSize(rest)
	if !ok {
		return 0, fmt.Errorf("size %q: unknown unit %q; want B, K, M, G, T, P (powers of 1024), KB, MB, GB… (powers of 1000): %w", s, rest, ErrInvalid)
	}
	n := wholeUnits(value, unit)
	if n.Cmp(big.NewInt(maxSize)) > 0 {
		return 0, fmt.Errorf("size %q: %w", s, ErrTooLarge)
	}
	return n.Int64(), nil
}

// ParseRate reads bytes per second: a size, with or without "/s".
func ParseRate(s string) (int64, error) {
	return ParseSize(strings.TrimSuffix(strings.TrimSpace(s), "/s"))
}

// IsRelativeSize reports whether s begins with a sign, as +1G does.
func IsRelativeSize(s string) bool {
	s = strings.TrimSpace(s)
	return strings.HasPrefix(s, "+") || strings.HasPrefix(s, "-")
}

// ParseNewSize is ParseSize that also reads +1G and -1G, as changes of current.
func ParseNewSize(s string, current int64) (int64, error) {
	if !IsRelativeSize(s) {
		return ParseSize(s)
	}
	s = strings.TrimSpace(s)
	change, err := ParseSize(s[1:])
	switch {
	case err != nil:
		return 0, err
	case current < 0 || s[0] == '+' && change > maxSize-current:
		return 0, fmt.Errorf("size %q: %w", s, ErrTooLarge)
	case s[0] == '+':
		return current + change, nil
	case change > current || current > maxSize:
		return 0, fmt.Errorf("size %q: cannot subtract that from %s: %w", s, FormatSize(current), ErrInvalid)
	}
	return current - change, nil
}

// RoundUpToBlock returns the smallest size of a volume that holds n bytes.
func RoundUpToBlock(n int64) int64 { return (n + BlockSize - 1) / BlockSize * BlockSize }

// cutNumber splits s after its leading digits and points, and drops the spaces that follow them.
func cutNumber(s string) (number, rest string) {
	rest = strings.TrimLeft(s, "0123456789.")
	return s[:len(s)-len(rest)], strings.TrimSpace(rest)
}

// wholeUnits multiplies exactly and rounds down. With floats, 4.1GB would lack a byte.
func wholeUnits(value *big.Rat, unit int64) *big.Int {
	n := new(big.Int).Mul(value.Num(), big.NewInt(unit))
	return n.Quo(n, value.Denom())
}

// unitSize returns what a unit stands for: K, Ki and KiB are 1024, KB is 1000.
func unitSize(unit string) (int64, bool) {
	unit = strings.ToUpper(unit)
	if unit == "" || unit == "B" || unit == "BYTE" || unit == "BYTES" {
		return 1, true
	}
	power := strings.IndexByte("KMGTPE", unit[0]) + 1
	base, rest := int64(1024), unit[1:]
	if power == 0 || rest != "" && rest != "B" && rest != "I" && rest != "IB" {
		return 0, false
	}
	if rest == "B" {
		base = 1000
	}
	n := int64(1)
	for range power {
		n *= base
	}
	return n, true
}

// FormatSize writes a size as ParseSize reads it, exactly, in the largest unit
// that divides it: 10G, 1536M, 4097B.
func FormatSize(n int64) string {
	for i := 4; i > 0; i-- {
		if unit := int64(1) << (10 * i); n >= unit && n%unit == 0 {
			return strconv.FormatInt(n/unit, 10) + string("KMGT"[i-1])
		}
	}
	return strconv.FormatInt(n, 10) + "B"
}
