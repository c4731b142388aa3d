package s3_test

import (
	"bytes"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// awsCLI runs Amazon's command line in a directory, with its default settings.
type awsCLI struct {
	client
	program, dir, endpoint string
}

// try returns the command's output, and its errors and log.
func (a awsCLI) try(args string) (out, log string, err error) {
	cmd := exec.CommandContext(a.t.Context(), a.program, append(strings.Fields(args), "--endpoint-url", a.endpoint, "--output", "text")...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr, cmd.Env = a.dir, &stderr, []string{
		"HOME=" + a.dir, "LC_ALL=C.UTF-8", "AWS_CONFIG_FILE=/dev/null", "AWS_EC2_METADATA_DISABLED=true", "AWS_MAX_ATTEMPTS=1",
		"AWS_ACCESS_KEY_ID=" + a.id, "AWS_SECRET_ACCESS_KEY=" + a.secret, "AWS_REGION=" + region, "AWS_CA_BUNDLE=ca.pem",
	}
	stdout, err := cmd.Output()
	return strings.TrimSpace(string(stdout)), stderr.String(), err
}

func (a awsCLI) run(args string) (out, log string) {
	a.t.Helper()
	out, log, err := a.try(args)
	if err != nil {
		a.t.Fatalf("aws %s: %v\n%s", args, err, log[max(0, len(log)-4000):])
	}
	return out, log
}

func TestAWSCLI(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cache, _ := os.UserCacheDir()
	program, err := exec.LookPath(filepath.Join(cache, "atoll/tools/aws/bin/aws")) // One on PATH may be too old to send trailers.
	if err != nil {
		t.Skip(`the AWS CLI is not installed; "make packages" installs it with micromamba`)
	}
	c := startCluster(t)
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			b := c.bucket(t, "aws-"+scheme)
			c.useAWSCLI(t, awsCLI{b, program, t.TempDir(), scheme + "://" + b.addr})
		})
	}
}

func (c *cluster) useAWSCLI(t *testing.T, aws awsCLI) {
	const small = "a b/ü+%.txt"
	files, random := map[string][]byte{"empty": {}, small: make([]byte, 70_000), "large": make([]byte, 9<<20)}, rand.NewChaCha8([32]byte{})
	noError(t, os.MkdirAll(filepath.Join(aws.dir, "up", filepath.Dir(small)), 0o755))
	for name, content := range files {
		_, _ = random.Read(content)
		noError(t, os.WriteFile(filepath.Join(aws.dir, "up", name), content, 0o644))
	}
	identity := c.gateway.Env().Identity
	noError(t, os.WriteFile(filepath.Join(aws.dir, "ca.pem"), identity.Member().CAPEM(), 0o644))
	bucket, object := "s3://"+aws.bucket, " --bucket "+aws.bucket+" --key "

	_, log := aws.run("s3 sync up " + bucket + "/first --debug")
	wantEqual(t, "the use of trailers", strings.Contains(log, "STREAMING-UNSIGNED-PAYLOAD-TRAILER"), strings.HasPrefix(aws.endpoint, "https"))
	for name, content := range files {
		sum := aws.want(200, "HEAD", "first/"+name, "", "X-Amz-Checksum-Mode", "ENABLED").header.Get("X-Amz-Checksum-Crc64nvme")
		wantEqual(t, "the checksum of "+name, sum, minio.ChecksumCRC64NVME.EncodeToString(content))
	}

	// The command validates the checksum that it prints.
	out, _ := aws.run("s3api get-object" + object + "first/large whole --checksum-mode ENABLED --query ChecksumCRC64NVME")
	wantEqual(t, "the downloaded checksum", out, minio.ChecksumCRC64NVME.EncodeToString(files["large"]))

	aws.run("s3 mv --recursive --page-size 2 " + bucket + "/first " + bucket + "/second")
	aws.wantList("", "second/"+small+"|second/empty|second/large")
	wantEqual(t, "the copy's parts", aws.want(206, "HEAD", "second/large?partNumber=1", "").header.Get("X-Amz-Mp-Parts-Count"), "2")
	aws.run("s3 sync " + bucket + "/second down")
	for name, content := range files {
		if got, err := os.ReadFile(filepath.Join(aws.dir, "down", name)); err != nil || !bytes.Equal(got, content) {
			t.Errorf("%s came back changed, with %d bytes: %v", name, len(got), err)
		}
	}

	replace := "s3api put-object" + object + "second/empty --body ca.pem --if-match " + etagOf("")
	aws.run(replace)
	if _, log, err := aws.try(replace); err == nil || !strings.Contains(log, "PreconditionFailed") {
		t.Errorf("the second conditional write: %v\n%s", err, log)
	}

	address, _ := aws.run("s3 presign " + bucket + "/second/empty")
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: identity.ClientTLS(""), DisableKeepAlives: true}, Timeout: clienttest.Timeout}
	resp, err := browser.Get(address)
	noError(t, err)
	defer resp.Body.Close()
	wantEqual(t, "the ETag at the presigned URL", resp.Header.Get("Etag"), etagOf(string(identity.Member().CAPEM())))
}
