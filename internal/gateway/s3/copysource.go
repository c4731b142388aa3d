package s3

import "strings"

// openSource opens the object that the request names, or a span of it. As at Amazon, a "+" in the name stands for a
// space, which is how s5cmd encodes one. Other clients leave a real "+" as it is, so that key is tried next.
func (q *request) openSource(want *span) (source, error) {
	header := q.header.Get(headerCopySource)
	src, err := q.openNamedSource(strings.ReplaceAll(header, "+", "%20"), want)
	if strings.Contains(header, "+") && (err == errNoSuchKey || err == errNoSuchVersion || err == errAccessDenied) {
		if src, literalErr := q.openNamedSource(header, want); literalErr != errAccessDenied {
			return src, literalErr
		}
	}
	return src, err
}
