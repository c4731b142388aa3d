package resp_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A SORT whose result would have 5 GB is refused, and changes nothing.
func TestSortIsBounded(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "CONFIG", "SET", "proto-max-bulk-len", "1mb")
	c.want(":1", "HSET", "h1", "f", strings.Repeat("x", 500_000))
	c.want(":1000", append([]string{"RPUSH", "list"}, slices.Repeat([]string{"1"}, 1000)...)...)
	c.want("+OK", "SET", "target", "before")
	gets := slices.Repeat([]string{"GET", "h*->f"}, 10)
	for _, options := range [][]string{gets, append(gets, "STORE", "target"), {"BY", "h*->f", "ALPHA"}} {
		c.send(append([]string{"SORT", "list"}, options...)...)
		c.wantNext("-ERR the result exceeds")
	}
	c.want("before", "GET", "target")
}

// A scan with a large COUNT returns everything, in pages of a limited size.
func TestScanPagesAreBounded(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	const fields = 20
	for i := range fields {
		c.want(":1", "HSET", "h", fmt.Sprint("field", i), strings.Repeat("x", 1<<20))
	}
	found, pages := 0, 0
	for cursor := "0"; pages == 0 || cursor != "0"; pages++ {
		var page string
		cursor, page, _ = strings.Cut(c.do("HSCAN", "h", cursor, "COUNT", "1000000")[1:], " ")
		found += strings.Count(page, "field")
	}
	if found != fields || pages != 2 {
		t.Errorf("%d fields in %d pages", found, pages)
	}
}
