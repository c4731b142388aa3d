package server

import (
	"bytes"
	"compress/gzip"
	"io"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestEncryptionHidesTheWebhook(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		receiver, ctx, ok := startWebhookReceiver(t), t.Context(), succeeds(t)
		keys := clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "key"), "old")
		cfg := testConfig(t, testDir(t))
		s := start(t, cfg, Options{})
		inBackup := func() bool {
			var backup bytes.Buffer
			clienttest.NoError(t, s.membership.WriteBackup(ctx, &backup))
			z, err := gzip.NewReader(bytes.NewReader(backup.Bytes()[48:])) // It follows the header.
			clienttest.NoError(t, err)
			z.Multistream(false)
			text, err := io.ReadAll(z)
			clienttest.NoError(t, err)
			return bytes.Contains(text, []byte(webhookSecret))
		}
		ok(s.control.Cluster.SetConfig(ctx, receiver.setting()))
		receiver.await(t, health.StatusTest, "")
		if !inBackup() {
			t.Error("the search of the backup misses the plain URL")
		}
		mustStop(t, s)
		cfg.Key.File = keys
		s = start(t, cfg, Options{})
		eventually(t, "the URL is sealed", func() bool { return len(s.cat.State().Overrides.Webhook.Sealed) > 0 })
		if inBackup() {
			t.Error("a backup has the old URL")
		}

		second := startWebhookReceiver(t)
		second.refuses.Store(true) // So its test message waits for the server with only the new key.
		ok(s.control.Cluster.SetConfig(ctx, second.setting()))
		if inBackup() {
			t.Error("a backup has the new URL")
		}
		clienttest.WriteKeys(t, keys, "new", "old")
		ok(s.control.Keys.RotateKey(ctx, &atollv1.RotateKeyRequest{}))
		mustStop(t, s)
		clienttest.WriteKeys(t, keys, "new")
		second.refuses.Store(false)
		start(t, cfg, Options{})
		second.await(t, health.StatusTest, "")
	})
}
