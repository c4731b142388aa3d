package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
)

// objectVersion is an acknowledged put, or for the value 0 a delete marker.
type objectVersion struct {
	id    string
	value int64
}

// enableVersioning gives every other bucket versioning.
func (c s3Connection) enableVersioning(ctx context.Context) error {
	if c.w.lastID%2 == 1 {
		return nil
	}
	return errorOf(c.do(ctx, http.MethodPut, "?versioning", []byte("<V><Status>Enabled</Status></V>")))
}

// retireVersion reads and deletes the older of the last two versions that the connection has stored for a key. A
// newer one hides it, so the register does not change.
func (c s3Connection) retireVersion(ctx context.Context, key int) error {
	if len(c.versions[key]) < 2 {
		return nil
	}
	v := c.versions[key][0]
	c.versions[key] = c.versions[key][1:]
	target := fmt.Sprint(key, "?versionId=", v.id)
	data, err := c.do(ctx, http.MethodGet, target, nil)
	isMarker, missing := bytes.Contains(data, []byte("<Code>MethodNotAllowed<")), bytes.Contains(data, []byte("<Code>NoSuchVersion<"))
	switch {
	case missing && !c.w.reverted && len(c.w.lostNodes) == 0:
		c.w.failf("%s/%s was acknowledged, and is gone", c.bucket, target)
	case err != nil && !isMarker:
		return err
	case isMarker != (v.value == 0) || !isMarker && decode(key, data, itemSize) != v.value:
		c.w.failf("%s/%s does not have the value %d", c.bucket, target, v.value)
	}
	c.w.logf("%s/%s has kept the value %d", c.bucket, target, v.value)
	return errorOf(c.do(ctx, http.MethodDelete, target, nil))
}
