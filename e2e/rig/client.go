package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Socket returns the address of the server's API for local clients.
func (s *Server) Socket() string { return "unix:" + filepath.Join(s.Data, "api.sock") }

// Exit is a command that ended with another exit code than 0.
type Exit struct {
	Args     []string
	Code     int
	Out, Err string
}

// Error implements error.
func (e *Exit) Error() string {
	return fmt.Sprintf("atoll %s: exit code %d: %s%s", strings.Join(e.Args, " "), e.Code, e.Err, e.Out)
}

// Atoll runs a command of the program against the server and returns what it
// prints. The error is an *Exit when the command failed.
func (s *Server) Atoll(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.World.Program, append(args, "--server", s.Socket())...)
	cmd.Env, cmd.WaitDelay = s.Environ(), 5*time.Second
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && ctx.Err() == nil {
		return out.String(), &Exit{args, exit.ExitCode(), out.String(), errOut.String()}
	}
	if err != nil {
		return "", fmt.Errorf("run atoll %s: %w", strings.Join(args, " "), errors.Join(err, ctx.Err()))
	}
	return out.String(), nil
}

// Ask runs a command with -o json and decodes what it prints into out.
func (s *Server) Ask(ctx context.Context, out any, args ...string) error {
	text, err := s.Atoll(ctx, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), out); err != nil {
		return fmt.Errorf("decode what atoll %s printed: %w\n%s", strings.Join(args, " "), err, text)
	}
	return nil
}

// AskTime is how long a server may take to answer a question. One that is cut
// off does not.
const AskTime = 10 * time.Second

// Call runs fn with a client of the server's API. That is much cheaper than a command.
func (s *Server) Call(ctx context.Context, fn func(context.Context, *api.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, AskTime)
	defer cancel()
	c, err := api.NewClient(s.Socket(), api.Credential{}, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(ctx, c)
}

// Healthy fails unless the server's status is HEALTHY.
func (s *Server) Healthy(ctx context.Context) error {
	return s.Call(ctx, func(ctx context.Context, c *api.Client) error {
		status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		if err == nil && status.Health != "healthy" {
			err = fmt.Errorf("server %s says %s: %s", s.Name, status.Health, strings.Join(status.Reasons, "; "))
		}
		return err
	})
}

// Metric returns the sum of a metric over its labels. It fails if the server has no such metric.
func (s *Server) Metric(ctx context.Context, name string) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, AskTime)
	defer cancel()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(s.Socket(), "unix:"))
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, fmt.Errorf("read the metrics of %s: %w", s.Name, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, fmt.Errorf("read the metrics of %s: %w", s.Name, err)
	}
	samples := regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(name)+`(?:\{.*\})? (\S+)$`).FindAllSubmatch(text, -1)
	if len(samples) == 0 {
		return 0, fmt.Errorf("server %s has no metric %s (status %s)", s.Name, name, resp.Status)
	}
	var sum float64
	for _, sample := range samples {
		value, err := strconv.ParseFloat(string(sample[1]), 64)
		if err != nil {
			return 0, fmt.Errorf("read %s of %s: %w", name, s.Name, err)
		}
		sum += value
	}
	return sum, nil
}

// Eventually repeats ok until it returns nil, and returns how long that took or
// the last error.
func Eventually(ctx context.Context, within time.Duration, what string, ok func(context.Context) error) (time.Duration, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	var last error
	for {
		err := ok(ctx)
		if err == nil {
			return time.Since(begun), nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		// Many conditions run a command, so a long wait tries less often.
		if retry.Sleep(ctx, min(20*time.Millisecond+time.Since(begun)/50, 200*time.Millisecond)) != nil {
			return time.Since(begun), fmt.Errorf("not within %v: %s: %w", within, what, last)
		}
	}
}
