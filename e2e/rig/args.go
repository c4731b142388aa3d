package rig

import (
	"slices"
	"strings"
)

// Override lets a command's later arguments replace the defaults before them, since the program refuses two values for
// one flag. Each flag keeps its first place and gets its last value. Flags that take lists stay as they are.
func Override(args []string) []string {
	lists := []string{"--disk", "--roles", "--shared-name", "--s3-domain", "--peers", "--etcd", "--mimei-origins", "--webdav-origins"}
	var out []string
	for i := 0; i < len(args); i++ {
		hasValue := strings.HasPrefix(args[i], "--") && i+1 < len(args) && !strings.HasPrefix(args[i+1], "--")
		if first := slices.Index(out, args[i]); hasValue && first >= 0 && !slices.Contains(lists, args[i]) {
			i++
			out[first+1] = args[i]
			continue
		}
		out = append(out, args[i])
	}
	return out
}
