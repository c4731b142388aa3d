package listen

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// httpLog takes what net/http reports. Nearly all of it is about clients, such as a failed handshake.
// A handler's panic is a bug of ours, of which its client sees only a closed connection.
type httpLog struct{ log *slog.Logger }

// NewHTTPLog returns a logger for the field ErrorLog of an http.Server.
func NewHTTPLog(to *slog.Logger) *log.Logger { return log.New(httpLog{to}, "", 0) }

func (l httpLog) Write(p []byte) (int, error) {
	level, text := slog.LevelDebug, strings.TrimSuffix(string(p), "\n")
	if strings.HasPrefix(text, "http: panic serving") || strings.HasPrefix(text, "http2: panic serving") {
		level = slog.LevelError
	}
	l.log.Log(context.Background(), level, text)
	return len(p), nil
}
