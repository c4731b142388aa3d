package objstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const maxBackoff = 20 * time.Second

// retry repeats a request while its failure may be transient. Every request is safe to repeat.
func (s *s3) retry(ctx context.Context, op, name string, request func() error) error {
	backoff := retry.NewBackoff(s.config.Backoff, maxBackoff)
	for attempt := 1; ; attempt++ {
		used := *s.credentials.current.Load()
		err := request()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s %s: %w", op, name, ctx.Err())
		}
		again, kind := classify(err)
		// minio-go learns the region from a refusal.
		learnedRegion := attempt == 1 && s.config.Region == "" && minio.ToErrorResponse(err).Region != "" && kind == ErrRefused
		again = again || learnedRegion
		// A refusal of HEAD has no body, so an expired token looks like a bad request.
		if kind == ErrExpired || kind == ErrRefused || kind == atoll.ErrInvalid {
			again = s.credentials.renew(used) || again
		}
		if !again || attempt >= s.config.Attempts {
			return fmt.Errorf("%s %s in bucket %s: %s: %w", op, name, s.bucket, s.describe(err, used), kind)
		}
		pause := backoff.Next()
		if err := retry.Sleep(ctx, pause/2+rand.N(pause)); err != nil {
			return fmt.Errorf("%s %s: %w", op, name, err)
		}
	}
}

// classify returns whether another attempt may succeed, and the kind of the error. Only a missing
// object is atoll.ErrNotExist: callers take that for a fact about the data.
func classify(err error) (again bool, kind error) {
	answer := minio.ToErrorResponse(err)
	switch answer.Code {
	case "NoSuchKey", "NoSuchVersion":
		return false, atoll.ErrNotExist
	case "InvalidObjectState":
		return false, ErrArchived
	case "QuotaExceeded", "XMinioStorageFull", "XMinioAdminBucketQuotaExceeded":
		return false, atoll.ErrNoSpace
	case "AuthorizationHeaderMalformed", "InvalidRegion", "InvalidToken":
		return false, ErrRefused
	case "ExpiredToken", "TokenRefreshRequired":
		return false, ErrExpired
	case "AccessDenied", "InvalidRequest": // Only the message tells a lock from other refusals.
		says := func(phrase string) bool { return strings.Contains(strings.ToLower(answer.Message), phrase) }
		if says("by object lock") || says("worm protected") || says("version is locked") || says("version has a legal hold") {
			return false, errLocked
		}
	case "RequestTimeout", "IncompleteBody", "BadDigest", "InvalidDigest", "XAmzContentSHA256Mismatch", "OperationAborted":
		return true, atoll.ErrUnavailable
	}
	var certificate *tls.CertificateVerificationError
	switch status := answer.StatusCode; {
	case errors.As(err, &certificate):
		return false, atoll.ErrIdentity
	case errors.Is(err, http.ErrSchemeMismatch):
		return false, atoll.ErrInvalid
	case errors.Is(err, errNoVersions):
		return false, atoll.ErrUnsupported
	case errors.Is(err, errStalled):
		return true, atoll.ErrTimeout
	case status == 0:
		return true, atoll.ErrUnreachable
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return false, ErrRefused
	case status == http.StatusInsufficientStorage:
		return false, atoll.ErrNoSpace
	case status == http.StatusNotImplemented:
		return false, atoll.ErrUnsupported
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests, status >= 500, status < 300:
		return true, atoll.ErrUnavailable
	}
	return false, atoll.ErrInvalid
}

// describe returns one short line without credentials.
func (s *s3) describe(err error, used Credentials) string {
	text := err.Error()
	if answer := minio.ToErrorResponse(err); answer.Code != "" {
		text = answer.Code + ": " + text
	}
	text = strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, s.credentials.current.Load().redact(used.redact(text)))
	return strings.TrimRight(text[:min(len(text), 400)], ". ")
}
