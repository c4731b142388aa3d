package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	gib   = int64(1) << 30
	megab = 1e6
)

// versionsBench measures what has to do with versions, streams and reclaim, each
// beside the bare disk or beside a volume without versions, in one run.
type versionsBench struct {
	options
	table table
}

// scenario is one part of the benchmark.
type scenario struct {
	name string
	run  func(*versionsBench, context.Context) error
}

var scenarios = []scenario{
	{"versions backup", (*versionsBench).backup},
	{"versions thousand", (*versionsBench).thousand},
	{"versions export", (*versionsBench).export},
	{"versions import", (*versionsBench).imports},
	{"versions steady", (*versionsBench).steady},
	{"versions curvefs", (*versionsBench).curvefs},
	{"minutes", (*versionsBench).minutes},
	{"repair", (*versionsBench).repair},
	{"coding", (*versionsBench).coding},
	{"pauses", (*versionsBench).pauses},
	{"claims", (*versionsBench).claims},
	{"redis", (*versionsBench).redis},
	{"bullmq", (*versionsBench).bullmq},
	{"mimei", (*versionsBench).mimei},
	{"keys", (*versionsBench).keys},
	{"tree", (*versionsBench).tree},
	{"s3 peers", (*versionsBench).s3Peers},
	{"s3 listing", (*versionsBench).s3Listing},
	{"s3 version pages", (*versionsBench).s3VersionPages},
	{"s3 version rates", (*versionsBench).s3VersionRates},
	{"s3 uploads", (*versionsBench).s3Uploads},
	{"memory usual", (*versionsBench).memoryUsual},
	{"memory tenfold", (*versionsBench).memoryTenfold},
	limitScenario(1024, 10_000),
	limitScenario(320, 1000),
	{"growth", (*versionsBench).growth},
	{"shares", (*versionsBench).shares},
}

func (b *versionsBench) tell(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}

// cluster starts a server with a directory of its own.
func (b *versionsBench) cluster(ctx context.Context, name string, args ...string) (*cluster, error) {
	b.tell("start cluster %s", name)
	return newCluster(ctx, b.bin, filepath.Join(b.dir, name), args...)
}

func ms(d time.Duration) float64 { return float64(d) / 1e6 }
