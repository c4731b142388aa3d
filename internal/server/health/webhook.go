package health

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
)

// These are the values of WebhookMessage.Status.
const (
	StatusTest     = "test"
	StatusFiring   = "firing"
	StatusResolved = "resolved"
)

const (
	webhookTimeout    = 10 * time.Second
	maxWebhookHeaders = 64 << 10
)

// WebhookMessage is the JSON body of a request to the webhook. Fields may be added.
type WebhookMessage struct {
	Text    string          `json:"text"` // Text sums up the other fields for a chat.
	Status  string          `json:"status"`
	Cluster string          `json:"cluster"`
	Server  string          `json:"server"`
	ID      string          `json:"id,omitempty"`
	Problem catalog.Problem `json:"problem,omitzero"`
	Began   time.Time       `json:"began,omitzero"`
	Ended   time.Time       `json:"ended,omitzero"`
}

// messageOf returns the next message about an alert.
func messageOf(a catalog.Alert) WebhookMessage {
	m := WebhookMessage{Status: StatusFiring, ID: a.ID, Problem: a.Problem, Began: a.Began}
	m.Problem.Private = false
	if a.Announced {
		m.Status, m.Ended = StatusResolved, a.Ended
	}
	return m
}

func (m WebhookMessage) chatText() string {
	label, text := m.Status, m.Problem.Text
	switch m.Status {
	case StatusTest:
		text = "this webhook gets the cluster's problems"
	case StatusFiring:
		label = string(m.Problem.Severity)
	}
	return fmt.Sprintf("Atoll %.8s, %s: %s", m.Cluster, label, codeSpan(text))
}

// codeSpan keeps a chat from finding formatting, links or mentions in a text, which may have names that users chose.
func codeSpan(text string) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
	return "`" + strings.NewReplacer("`", "'", "&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u200b").Replace(text) + "`"
}

// post sends one message. Anyone may see its errors, so they have no part of the URL and no text of the receiver.
func post(ctx context.Context, network host.Net, url string, m WebhookMessage) error {
	m.Text = m.chatText()
	body, err := json.Marshal(m)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return errors.New("its URL is malformed")
	}
	req.Header.Set("Content-Type", "application/json")
	client := http.Client{
		Transport: &http.Transport{
			DialContext:       func(_ context.Context, _, addr string) (net.Conn, error) { return dialWithin(ctx, network, addr) },
			DisableKeepAlives: true, MaxResponseHeaderBytes: maxWebhookHeaders,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return fmt.Errorf("it does not answer within %v", webhookTimeout)
	case errors.Is(err, errNoConnection):
		return errNoConnection
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("its certificate is not trusted, has expired or is for another name")
	default:
		return errors.New("it closes the connection, or speaks another protocol")
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("it answers with the status %d", resp.StatusCode)
	}
	return nil
}

var errNoConnection = errors.New("its host is unknown, or accepts no connection")

// dialWithin returns a connection that ends with ctx. Package http lets a dial and a handshake outlast their request.
func dialWithin(ctx context.Context, network host.Net, addr string) (net.Conn, error) {
	conn, err := network.Dial(ctx, addr)
	if err != nil {
		return nil, errNoConnection
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return conn, nil
}
