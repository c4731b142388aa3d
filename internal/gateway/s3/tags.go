package s3

import (
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	maxObjectTags = 10
	maxBucketTags = 50
	maxTagKey     = 128
	maxTagValue   = 256
)

// tagging is the XML of a set of tags.
type tagging struct {
	Tags []pair `xml:"TagSet>Tag"`
}

// checkTags validates tags and sorts them.
func checkTags(tags []pair, limit int) error {
	if len(tags) > limit {
		return refuse(400, "InvalidTag", "There can be at most %d tags.", limit)
	}
	slices.SortFunc(tags, func(a, b pair) int { return strings.Compare(a.Key, b.Key) })
	for i, t := range tags {
		switch {
		case t.Key == "" || utf8.RuneCountInString(t.Key) > maxTagKey || utf8.RuneCountInString(t.Value) > maxTagValue || !utf8.ValidString(t.Key+"="+t.Value):
			return refuse(400, "InvalidTag", "A tag's key has 1 to %d characters, and its value at most %d.", maxTagKey, maxTagValue)
		case i > 0 && t.Key == tags[i-1].Key:
			return refuse(400, "InvalidTag", "The tag %q occurs twice.", t.Key)
		}
	}
	return nil
}

// parseTagHeader reads tags in the form of a query.
func parseTagHeader(header string) (tags []pair, err error) {
	if header == "" {
		return nil, nil
	}
	query, err := parseQuery(header)
	if err != nil {
		return nil, invalidArgument("x-amz-tagging must have the form of a URL's query.")
	}
	for key, values := range query {
		for _, value := range values {
			tags = append(tags, pair{key, value})
		}
	}
	return tags, checkTags(tags, maxObjectTags)
}

func (q *request) readTags(limit int) ([]pair, error) {
	var t tagging
	if err := q.readXML(&t, maxRulesBody); err != nil {
		return nil, err
	}
	return t.Tags, checkTags(t.Tags, limit)
}

func (q *request) replyTags(tags []pair) error {
	return q.reply("Tagging", func(d *document) {
		d.element("TagSet", func() {
			for _, t := range tags {
				d.element("Tag", func() {
					d.text("Key", t.Key)
					d.text("Value", t.Value)
				})
			}
		})
	})
}

func (q *request) getObjectTags() error {
	o, err := q.findObject()
	if err != nil {
		return err
	}
	defer q.store.release(o.Ino)
	return q.replyTags(o.tags)
}

func (q *request) putObjectTags() error {
	tags, err := q.readTags(maxObjectTags)
	if err != nil {
		return err
	}
	return q.setObjectTags(tags, http.StatusOK)
}

func (q *request) deleteObjectTags() error { return q.setObjectTags(nil, http.StatusNoContent) }

func (q *request) setObjectTags(tags []pair, status int) error {
	return q.relabel(status, len(tags) > 0, func(l *label) { l.tags = tags })
}

// relabel changes the label of the request's object, and answers with status. grows says that the label may grow.
func (q *request) relabel(status int, grows bool, change func(*label)) error {
	for range maxRaces {
		o, err := q.findObject()
		if err != nil {
			return err
		}
		q.committed = true
		err = q.store.Relabel(o.Ino, grows, func(now fs.Object) (string, error) {
			if !now.IsKey() || now.Sequence != o.Sequence { // A directory stands for one version after another.
				return "", fs.ErrStale
			}
			l, err := decodeLabel(now.Label)
			change(&l)
			return l.encode(), err
		})
		q.store.release(o.Ino)
		if missing(err) { // The object was replaced or deleted meanwhile.
			continue
		}
		if err == nil {
			err = q.store.SyncObjects()
		}
		if err != nil {
			return err
		}
		return q.finish(status)
	}
	return errContended
}

func (q *request) getBucketTags() error {
	if len(q.bucket.Rules.Tags) == 0 {
		return refuse(404, "NoSuchTagSet", "The bucket has no tags.")
	}
	return q.replyTags(q.bucket.Rules.Tags)
}

func (q *request) putBucketTags() error {
	tags, err := q.readTags(maxBucketTags)
	if err != nil {
		return err
	}
	return q.configure(http.StatusNoContent, func(r *Rules) { r.Tags = tags })
}
