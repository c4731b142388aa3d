package mediastats

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// Times are how long operations on media take.
type Times struct {
	vec                         *prometheus.HistogramVec
	Read, Write, Flush, Discard prometheus.Observer
}

func newTimes(reg prometheus.Registerer) *Times {
	vec := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "atoll_media_op_duration_seconds", Help: "How long operations on media that are open here took.",
		Buckets: prometheus.ExponentialBuckets(20e-6, 2, 20),
	}, []string{"type", "op"})
	reg.MustRegister(vec)
	of := func(op string) prometheus.Observer { return vec.WithLabelValues(string(catalog.KindVolume), op) }
	of("open") // so that the series exists from the start
	return &Times{vec, of("read"), of("write"), of("flush"), of("discard")}
}

// Timed measures an operation on a medium until the returned function is called.
func (s *Stats) Timed(kind catalog.MediumKind, op string) func() {
	begun := time.Now()
	return func() {
		s.times.vec.WithLabelValues(string(kind), op).Observe(time.Since(begun).Seconds())
	}
}

// mediaCollector shows what the media that are open here do and hold, read at
// the moment of the scrape. Only these metrics carry the names of media.
// Counters begin at zero each time a medium is opened.
type mediaCollector struct{ v *mediaset.Set }

// Collector returns the metrics of a set's open media.
func Collector(media *mediaset.Set) prometheus.Collector { return mediaCollector{media} }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("atoll_"+name, help, labels, nil)
}

// mediaDescs are the metrics of mediaCollector.
type mediaDescs struct {
	ops, bytes, size, segments, pending, open, versions, views, imports, waited, files, fileTime, compression *prometheus.Desc
}

func (d *mediaDescs) all() []*prometheus.Desc {
	return []*prometheus.Desc{d.ops, d.bytes, d.size, d.segments, d.pending, d.open, d.versions, d.views, d.imports, d.waited, d.files, d.fileTime, d.compression}
}

func newMediaDescs() mediaDescs {
	return mediaDescs{
		ops:      desc("media_ops_total", "Block operations on media since they were opened here. The type is volume, fs or db.", "type", "name", "op"),
		bytes:    desc("media_bytes_total", "Bytes read from and written to media since they were opened here.", "type", "name", "op"),
		size:     desc("media_size_bytes", "Size of media: as users see it (volumes only), with data in it, and stored in segments (one replica).", "type", "name", "kind"),
		segments: desc("segments", "Segments of media that are open here: open, sealed (replicated), coded, of all these degraded, and dropped ones that are still on disks.", "state"),
		pending:  desc("repair_pending_copies", "Replicas of segments of open media that are missing or not verified."),
		open:     desc("media_open", "Media that are open here.", "type"),
		versions: desc("media_versions", "Versions of media that are open here: those that users see, and hidden ones that still hold data.", "type", "name", "state"),
		views:    desc("media_views_open", "Versions that are open here for reading.", "type"),
		imports:  desc("media_imports", "Imports of diffs in progress here.", "type"),
		waited:   desc("media_limit_wait_seconds_total", "Total time that operations waited for rate limits since their medium was opened here.", "type", "name"),
		files:    desc("files_ops_total", "Operations of clients on the files of file systems since these were opened here.", "name", "op"),
		fileTime: desc("files_op_seconds_total", "Total time of operations on the files of file systems.", "name", "op"),

		compression: desc("media_compression_bytes", "Live data in compressed segments (plain), what these take (stored), and data that is waiting or was not worth it (skipped); one replica.", "type", "name", "kind"),
	}
}

// Describe implements prometheus.Collector.
func (c mediaCollector) Describe(out chan<- *prometheus.Desc) {
	d := newMediaDescs()
	for _, e := range d.all() {
		out <- e
	}
}

// Collect implements prometheus.Collector.
func (c mediaCollector) Collect(out chan<- prometheus.Metric) {
	d := newMediaDescs()
	gauge := func(d *prometheus.Desc, v int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), labels...)
	}
	count := func(d *prometheus.Desc, v int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
	var pending, imports int64
	open := map[catalog.MediumKind]int64{}
	segments := map[string]int{"open": 0, "sealed": 0, "coded": 0, "degraded": 0, "dropped": 0}
	for _, o := range c.v.Handles() {
		rec := o.Medium().Info()
		open[rec.Kind]++
		if o.Import() != nil {
			imports++
		}
		m, v, name, kind := o.Medium().Stats(), o.Volume().Stats(), o.Name(), string(rec.Kind)
		count(d.ops, v.Reads, kind, name, "read")
		count(d.ops, v.Writes, kind, name, "write")
		count(d.ops, v.Discards, kind, name, "discard")
		count(d.ops, v.Flushes, kind, name, "flush")
		_, waited := quota.Of(o).Throttle().Stats()
		out <- prometheus.MustNewConstMetric(d.waited, prometheus.CounterValue, waited.Seconds(), kind, name)
		count(d.bytes, v.ReadBytes, kind, name, "read")
		count(d.bytes, v.WriteBytes, kind, name, "write")
		for _, f := range o.Slot().Done() {
			count(d.files, f.Count, name, f.Op)
			out <- prometheus.MustNewConstMetric(d.fileTime, prometheus.CounterValue, f.Took.Seconds(), name, f.Op)
		}
		if rec.Kind == catalog.KindVolume { // the others have no size of their own
			gauge(d.size, o.Volume().Size(), kind, name, "logical")
		}
		gauge(d.size, v.MappedBlocks*atoll.BlockSize, kind, name, "unique")
		gauge(d.size, m.Stored+m.Log, kind, name, "stored")
		if s := o.Medium().Compression(); rec.Policy.Compress || s.Stored > 0 {
			for what, n := range map[string]int64{"plain": s.Plain, "stored": s.Stored, "waiting": s.Waiting, "skipped": s.Skipped} {
				gauge(d.compression, n, kind, name, what)
			}
		}
		seen, hidden := countVersions(o.Volume().Versions())
		gauge(d.versions, seen, kind, name, "visible")
		gauge(d.versions, hidden, kind, name, "hidden")
		pending += int64(m.Unverified)
		for state, n := range map[string]int{"open": m.Open, "sealed": m.Segments - m.Open - m.Shards, "coded": m.Shards, "degraded": m.Degraded, "dropped": m.Dropped} {
			segments[state] += n
		}
	}
	gauge(d.pending, pending)
	for state, n := range segments {
		gauge(d.segments, int64(n), state)
	}
	views := c.v.CountViews()
	for _, kind := range []catalog.MediumKind{catalog.KindVolume, catalog.KindFS, catalog.KindDB} {
		gauge(d.open, open[kind], string(kind))
		gauge(d.views, views[kind], string(kind))
	}
	gauge(d.imports, imports, string(catalog.KindVolume))
}

// countVersions counts the versions that users see and the others.
func countVersions(list []medium.Version) (seen, hidden int64) {
	for i := range list {
		if list[i].Hidden() {
			hidden++
		} else {
			seen++
		}
	}
	return seen, hidden
}
