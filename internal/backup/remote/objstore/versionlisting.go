package objstore

import (
	"bytes"
	"encoding/xml"
	"errors"
	"strconv"
	"strings"
)

var errNoVersions = errors.New("the store does not list versions as S3 does")

// standardVersionListing returns a page of a listing of versions without the elements that stores have added to S3's,
// such as Ceph's Tenant. minio-go fails on any of them. It returns errNoVersions if versions would go missing that way.
func standardVersionListing(page []byte) ([]byte, error) {
	d := xml.NewDecoder(bytes.NewReader(page))
	var out []byte
	var inRoot, truncated, resumable bool
	for {
		begin := d.InputOffset()
		token, err := d.Token()
		if err != nil {
			return nil, err
		}
		switch t := token.(type) {
		case xml.StartElement:
			if !inRoot {
				inRoot = true
				break
			}
			var text string
			if err := d.DecodeElement(&text, &t); err != nil {
				return nil, err
			}
			switch t.Name.Local {
			case "Contents": // The store has listed objects instead.
				return nil, errNoVersions
			case "IsTruncated":
				truncated, _ = strconv.ParseBool(strings.TrimSpace(text)) // minio-go refuses other texts.
			case "NextKeyMarker":
				resumable = text != ""
			case "Version", "DeleteMarker", "NextVersionIdMarker", "EncodingType":
			default:
				continue
			}
		case xml.EndElement:
			if truncated && !resumable { // minio-go would ask for this page again and again.
				return nil, errNoVersions
			}
			return append(out, page[begin:]...), nil
		}
		out = append(out, page[begin:d.InputOffset()]...)
	}
}
