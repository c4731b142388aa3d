package s3

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
)

func (q *request) getAttributes() error {
	o, err := q.findObject()
	if err != nil {
		return err
	}
	defer q.store.release(o.Ino)
	wanted := strings.FieldsFunc(strings.Join(q.header.Values("X-Amz-Object-Attributes"), ","), func(r rune) bool { return r == ',' || r == ' ' })
	q.w.Header().Set("Last-Modified", o.modified().UTC().Format(http.TimeFormat))
	return q.reply("GetObjectAttributesResponse", func(d *document) {
		if slices.Contains(wanted, "ETag") {
			d.text("ETag", o.etag)
		}
		if slices.Contains(wanted, "Checksum") && o.checksum.value != "" {
			d.element("Checksum", func() {
				o.checksum.write(d)
				d.text("ChecksumType", o.checksum.form)
			})
		}
		if slices.Contains(wanted, "ObjectParts") && len(o.parts) > 0 {
			d.element("ObjectParts", func() { q.writeParts(d, o) })
		}
		if slices.Contains(wanted, "StorageClass") {
			d.text("StorageClass", "STANDARD")
		}
		if slices.Contains(wanted, "ObjectSize") {
			d.number("ObjectSize", o.Size)
		}
	})
}

// writeParts writes the page of an object's parts that the request's headers ask for.
func (q *request) writeParts(d *document, o object) {
	number := func(header string, byDefault, limit int64) int64 {
		n, err := strconv.ParseUint(q.header.Get(header), 10, 31)
		if err != nil {
			return byDefault
		}
		return min(int64(n), limit)
	}
	after, limit := number("X-Amz-Part-Number-Marker", 0, maxParts), number("X-Amz-Max-Parts", maxPage, maxPage)
	last := min(after+limit, o.partCount())
	d.number("PartsCount", o.partCount())
	d.number("PartNumberMarker", after)
	d.number("NextPartNumberMarker", last)
	d.number("MaxParts", limit)
	d.flag("IsTruncated", last < o.partCount())
	for n := after + 1; n <= last; n++ {
		part, _ := o.part(n) // The object has that many.
		d.element("Part", func() {
			d.number("PartNumber", n)
			d.number("Size", part.size)
			o.partChecksum(int(n)).write(d)
		})
	}
}
