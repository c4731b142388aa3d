package offsite

import (
	"fmt"
	"strings"
	"testing"
)

func TestEarlierCopies(t *testing.T) {
	var copies []Copy
	for i, text := range strings.Fields("1:a 1:a 2:b 2:b 3:a 4:b 4:b 5:c") {
		var c Copy
		c.Version, c.Meta.VersionName, _ = strings.Cut(text, ":")
		c.ID, c.Damaged = fmt.Sprint(i), i == 0
		copies = append(copies, c)
	}
	var got []string
	for _, c := range earlierCopies(copies, copies[6]) {
		got = append(got, c.ID+":"+c.Meta.VersionName)
	}
	if want := "1: 2: 4:a"; strings.Join(got, " ") != want {
		t.Errorf("IDs and names %q, want %q", got, want)
	}
}
