package http

import (
	nethttp "net/http"
	"testing"
)

func TestParametersWithoutEffectAreRefused(t *testing.T) {
	_, base := serve(t)
	c := davClient{T: t, base: base}
	c.do(nethttp.StatusCreated, "PUT", "now:/dir/a?parents", "old")
	for _, request := range [][2]string{
		{"DELETE", "dir?all=false"}, {"DELETE", "dir?all&dry-run"}, {"DELETE", "dir/a?versionId=3"}, {"DELETE", "dir/a?quota"},
		{"DELETE", "dir/a?x;y"}, {"PUT", "dir/a?append"}, {"PATCH", "dir?qouta&bytes=1&files=1"},
		{"PATCH", "dir?quota&uid=1000&bytes=1&files=1"}, {"PATCH", "dir?quota&bytes=1&bytes=2&files=1"},
		{"PATCH", "?trash&days=1&back=2026-01-01-00"}, {"GET", "dir?list=recursive"}, {"GET", "dir?list&usage"},
	} {
		c.do(nethttp.StatusBadRequest, request[0], "now:/"+request[1], "")
	}
	c.has("now:/dir/a?v=2", "old")
	c.do(nethttp.StatusOK, "GET", "now:/dir?list=all&versioned", "")
	c.do(nethttp.StatusNoContent, "DELETE", "now:/dir?all", "")
}
