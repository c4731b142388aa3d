package atoll

import (
	"strconv"
	"strings"
)

// NumberedDatabases is the number of databases that Redis's SELECT can address by number.
const NumberedDatabases = 16

// IsNumberedDatabase reports whether a name is one of db0 to db15, the databases that SELECT addresses.
func IsNumberedDatabase(name string) bool {
	digits, ok := strings.CutPrefix(name, "db")
	if !ok || len(digits) == 0 || len(digits) > 2 || digits[0] < '0' || digits[0] > '9' {
		return false
	}
	n, err := strconv.Atoi(digits)
	return err == nil && n < NumberedDatabases && strconv.Itoa(n) == digits
}
