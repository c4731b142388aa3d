package api

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// undecided reports whether a login failed only because the user could not be looked up.
func undecided(err error) bool {
	return errors.Is(err, atoll.ErrTimeout) || errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrUnreachable)
}

// loginWait bounds the login of a person who wants to know what is wrong. Other clients wait for a quorum to return.
func (s *sessions) loginWait() time.Duration {
	if s.healthy() != nil {
		return lookTime
	}
	return loginTime
}

// explainLogin replaces the error of an undecided login with its cause, if the server knows one.
func (s *sessions) explainLogin(err error) error {
	cause := s.healthy()
	if cause == nil {
		return err
	}
	text, _, _ := strings.Cut(cause.Error(), ": ") // The first words name the cause.
	return WithHint(&remote{text: text + ", so the login cannot be checked: the catalog is unreachable", kind: atoll.ErrUnreachable},
		`on a server, "atoll status" and "atoll console" need no password`)
}

// writeUndecided answers as Connect does for a server that is unavailable, so that clients try another.
func writeUndecided(w http.ResponseWriter, err error) {
	detail := &atollv1.ErrorDetail{Code: "UNREACHABLE", Hint: Hint(err)}
	body := map[string]any{"code": "unavailable", "message": err.Error()}
	if value, err := proto.Marshal(detail); err == nil {
		body["details"] = []any{map[string]any{"type": proto.MessageName(detail), "value": base64.RawStdEncoding.EncodeToString(value), "debug": detail}}
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	_ = json.NewEncoder(w).Encode(body) // The client may have gone.
}
