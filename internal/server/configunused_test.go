package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestSettingsWithoutEffectAreRefused(t *testing.T) {
	for _, c := range []struct{ env, args, want string }{ // An empty want means no error.
		{"ATOLL_KEYFILE=/k", "", "meant as ATOLL_KEY_FILE"},
		{"ATOLL_KEY=/k", "", "meant as ATOLL_KEY_FILE"},
		{"ATOLL_REDIS_AUHT=users", "", "meant as ATOLL_REDIS_AUTH"},
		{"ATOLL_NDB_AUTH=users", "", "meant as ATOLL_NBD_AUTH"},
		{"ATOLL_DISK_LIMT=1G", "", "meant as ATOLL_DISK_LIMIT"},
		{"ATOLL_DISKS=/a,/b", "", "meant as ATOLL_DISK"},
		{"ATOLL_DISKS=/a,/b", "--disk /a,/b", ""},
		{"ATOLL_SERVER=h:1 ATOLL_USER=u ATOLL_TOKEN=t ATOLL_PASSWORD=p ATOLL_RUNTIME_DIR=/r", "", ""},
		{"ATOLL_TOKEN_FILE=/t ATOLL_CA_FILE=/c ATOLL_PASSWORD_FILE=/p ATOLL_DIST=1", "", ""},
		{"ATOLL_PORT=tcp://10.0.0.1:7400 ATOLL_SERVICE_HOST=10.0.0.1 ATOLL_S3_PORT=9000 ATOLL_REDIS_PORT=tcp://10.0.0.1:6380", "", ""},
		{"", "--etcd-quota 8G", "only to an external etcd"},
		{"", "--etcd-maintain=false", "only to an external etcd"},
		{"", "--etcd-quota 2G --etcd-maintain", ""},
		{"", "--etcd-quota 8G --etcd http://127.0.0.1:2379", ""},
		{"", "--token A1x", "would create a new cluster"},
		{"", "--token A1x --join 127.0.0.1", ""},
	} {
		environ := append(strings.Fields(c.env), "ATOLL_CONFIG=/dev/null", "ATOLL_DATA="+t.TempDir())
		_, err := load(t, environ, strings.Fields(c.args)...)
		refused := errors.Is(err, atoll.ErrInvalid) && strings.Contains(err.Error(), c.want)
		if c.want == "" && err != nil || c.want != "" && !refused {
			t.Errorf("%s %s: %v, want %q", c.env, c.args, err, c.want)
		}
	}
}
