package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// apiError is an error as S3 reports it.
type apiError struct {
	status        int
	code, message string
}

func (e *apiError) Error() string { return e.code + ": " + e.message }

func refuse(status int, code, format string, args ...any) error {
	return &apiError{status, code, fmt.Sprintf(format, args...)}
}

func invalidArgument(format string, args ...any) error {
	return refuse(400, "InvalidArgument", format, args...)
}

func invalidRequest(format string, args ...any) error {
	return refuse(400, "InvalidRequest", format, args...)
}

func accessDenied(format string, args ...any) error {
	return refuse(403, "AccessDenied", format, args...)
}

func notImplemented(format string, args ...any) error {
	return refuse(501, "NotImplemented", "Atoll does not implement "+format+".", args...)
}

var (
	errAccessDenied   = accessDenied("Access denied.")
	errNoSuchBucket   = refuse(404, "NoSuchBucket", "The bucket does not exist.")
	errNoSuchKey      = refuse(404, "NoSuchKey", "The key does not exist.")
	errNoSuchUpload   = refuse(404, "NoSuchUpload", "The upload does not exist. It may have been completed or aborted.")
	errPrecondition   = refuse(412, "PreconditionFailed", "A condition of the request does not hold.")
	errSignature      = refuse(403, "SignatureDoesNotMatch", "The signature does not match the request. Check the secret key.")
	errIncompleteBody = refuse(400, "IncompleteBody", "The body does not have the announced length.")
	errMalformedXML   = refuse(400, "MalformedXML", "The XML is not well-formed, or does not fit the schema.")
	errTooLarge       = refuse(400, "EntityTooLarge", "The upload exceeds the largest allowed size.")
	errInvalidRange   = refuse(416, "InvalidRange", "The range is not within the object.")
	errChanged        = refuse(409, "OperationAborted", "The file was changed while it was read. Try again.")
	errContended      = refuse(503, "SlowDown", "Other requests keep changing the same keys. Try again.")

	// errMisdirected tells the forwarding server that nothing was changed, and that it may retry.
	errMisdirected = refuse(http.StatusMisdirectedRequest, "ServiceUnavailable", "This server is not the bucket's primary.")
)

// describe returns the answer for any error.
func describe(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	e := &apiError{500, "InternalError", "The request failed; the server's log has the cause."}
	switch {
	case errors.Is(err, fs.ErrQuota):
		e = &apiError{403, "QuotaExceeded", "A quota of the file system is used up."}
	case errors.Is(err, atoll.ErrNoSpace):
		e = &apiError{507, "InsufficientStorage", "The cluster is full, or a quota is used up."}
	case errors.Is(err, fs.ErrAttrTooBig):
		e = &apiError{400, "MetadataTooLarge", fmt.Sprintf("Headers, metadata and tags together exceed %d bytes.", fs.MaxLabel)}
	case errors.Is(err, atoll.ErrReadOnly):
		e = &apiError{403, "AccessDenied", "The bucket is read-only."}
	case errors.Is(err, atoll.ErrDenied):
		e = &apiError{403, "AccessDenied", err.Error()}
	case errors.Is(err, atoll.ErrTooLarge):
		e = &apiError{400, "InvalidRequest", err.Error()}
	case errors.Is(err, atoll.ErrUnsupported), errors.Is(err, atoll.ErrVersion):
		e = &apiError{501, "NotImplemented", err.Error()}
	case errors.Is(err, atoll.ErrBusy):
		e = &apiError{503, "SlowDown", err.Error()}
	case transient(err), errors.Is(err, atoll.ErrTimeout), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		e = &apiError{503, "ServiceUnavailable", "The cluster did not answer; a change may or may not have been made. Try again."}
	}
	return e
}

// fail answers with an error. If the answer has begun, it cuts that short, so that the client notices.
func (q *request) fail(err error) {
	e := describe(err)
	if e.status >= 500 && e.status != 501 && e.status != 507 && q.ctx.Err() == nil {
		q.Log.WarnContext(q.ctx, "S3 request failed", "op", q.op.name, "id", q.id, "err", err)
	}
	if q.status != 0 && !q.stalling {
		panic(http.ErrAbortHandler)
	}
	if e.status == http.StatusServiceUnavailable {
		q.w.Header().Set("Retry-After", "1")
	}
	d := &document{}
	d.element("Error", func() {
		d.text("Code", e.code)
		d.text("Message", e.message)
		d.optional("BucketName", q.bucketName)
		d.optional("Key", q.objectKey)
		d.text("RequestId", q.id)
	})
	_ = q.send(e.status, d) // The client is gone.
}
