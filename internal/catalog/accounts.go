package catalog

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ParseAccount is the inverse of AccountOf.
func ParseAccount(account string) (*SignOn, error) {
	length, rest, _ := strings.Cut(account, ":")
	n, err := strconv.Atoi(length)
	if err != nil || n <= 0 || n >= len(rest)-1 || AccountOf(rest[:n], rest[n+1:]) != account {
		return nil, fmt.Errorf("account %.80q of single sign-on is malformed: %w", account, atoll.ErrInvalid)
	}
	return &SignOn{Issuer: rest[:n], Subject: rest[n+1:]}, nil
}
