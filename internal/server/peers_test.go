package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPeerSettings(t *testing.T) {
	for flags, want := range map[string]string{
		"--peers a:1":                                                   "requires the setting peer-secret-file",
		"--peer-secret-file /dev/null":                                  "requires the setting peers",
		"--peer-secret-file /dev/null --peers 7400":                     "want host:port",
		"--peer-secret-file /dev/null --peers :1":                       "want host:port",
		"--peer-secret-file /dev/null --peers a:1,a:1":                  "named twice",
		"--peer-secret-file /dev/null --peers a:1 --join b:1 --token t": "excludes the setting join",
		"--peer-secret-file /dev/null --peers a:1 --nbd 127.0.0.1:7403": "port 7403 is taken",
		"--peer-secret-file /dev/null --peers a:1 --roles node":         "at least 32",
	} {
		cfg, err := load(t, nil, append(strings.Fields(flags), "--data", t.TempDir())...)
		if err == nil {
			err = cfg.CheckStart()
		}
		if !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flags, err, want)
		}
	}
}
