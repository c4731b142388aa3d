package cli

import (
	"archive/zip"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// keyFiles all have the key "shop" with the secret "a/b+c=#1".
var keyFiles = []string{
	"AWS_ACCESS_KEY_ID=shop\nAWS_SECRET_ACCESS_KEY=a/b+c=#1",
	"SECRET_KEY=django\n# AWS_SECRET_ACCESS_KEY=old\nexport AWS_SECRET_ACCESS_KEY='a/b+c=#1' # new\nAWS_ACCESS_KEY_ID = \"shop\"\n",
	"[a]\nsecret_access_key = other\n[b]\ntype = s3\naccess_key_id = shop\nsecret_access_key = a/b+c=#1\n",
	"environment:\n  - MINIO_ROOT_USER=shop\n  - MINIO_KMS_SECRET_KEY=other\n  - MINIO_ROOT_PASSWORD=a/b+c=#1\n",
	"Access Key: shop\nSecret Key: a/b+c=#1\nExpiration: no-expiry\n",
	"User name,Access key ID,Secret access key\nbob,shop,a/b+c=#1\n",
	"Our keys;\n\n\"Secret key\";\"Access key\"\n\"a/b+c=#1\"; shop \n;\n",
	`{"url":"x","accessKey":"shop","secretKey":"a\/b+c=#1","api":"s3v4"}`,
	`[{"AccessKey":{"AccessKeyId":"shop","Status":"Active","SecretAccessKey":"a/b+c=#1"}}]`,
}

func keyFrom(file, id string) string {
	req := &atollv1.CreateAccessKeyRequest{ImportId: id}
	if err := fillFromKeyFile(req, []byte(file), false); err != nil {
		return err.Error()
	}
	return fmt.Sprint(req.ImportId, " ", req.ImportSecret, " expires:", req.Life != nil)
}

func TestKeyFilesAsPeopleSaveThem(t *testing.T) {
	for _, file := range keyFiles {
		windows := strings.ReplaceAll(file, "\n", "\r\n")
		wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
		for _, saved := range []string{file, "\ufeff" + windows, wide} {
			got := keyFrom(saved, "")
			if got != "shop a/b+c=#1 expires:false" {
				t.Errorf("%q: %s", saved, got)
			}
		}
	}
}

func TestKeyFilesAreChosenFromOrRefused(t *testing.T) {
	var export strings.Builder
	w := zip.NewWriter(&export)
	for name, text := range map[string]string{
		"users.json": `{"shop":{"secretKey":"one","status":"enabled"},"gone":{"secretKey":"hidden","status":"disabled"}}`,
		"svcaccts.json": `{"A":{"accessKey":"A","secretKey":"two","claims":{"accessKey":"A"},"status":"on","expiration":"1970-01-01T00:00:00Z"},
			"B":{"accessKey":"B","secretKey":"three","expiration":"2200-01-01T00:00:00Z"},"C":{"accessKey":"C","secretKey":"hidden","expiration":"2001-01-01T00:00:00Z"}}`,
	} {
		f, _ := w.Create("iam-assets/" + name)
		fmt.Fprint(f, text)
	}
	w.Close()
	const pair = "access_key=a\nsecret_key=hidden\n"
	for _, c := range [][3]string{
		{export.String(), "shop", "shop one expires:false"}, {export.String(), "A", "A two expires:false"}, {export.String(), "B", "B three expires:true"},
		{export.String(), "", "--id: A, B, C, gone, shop"}, {export.String(), "gone", "disabled"}, {export.String(), "C", "expired"},
		{export.String()[:50], "", "not a valid zip"}, {"", "", "no access key"}, {"a hidden", "", "no access key"},
		{"{\n\"secretKey\": hidden}", "", "line 2"}, {"access_key=a", "", "no secret"}, {"access_key=a\nsecret_key=${hidden}", "", "variable"},
		{pair + "session_token=t", "", "temporary"}, {pair + "access_key=a\nsecret_key=b", "", "several times"},
		{pair + "secret_key=b", "", "several times"}, {pair, "b", "--id: a"},
	} {
		got := keyFrom(c[0], c[1])
		if !strings.Contains(got, c[2]) || strings.Contains(got, "hidden") {
			t.Errorf("key %q of %.40q: %s, want %s", c[1], c[0], got, c[2])
		}
	}
}

func FuzzKeyFile(f *testing.F) {
	for _, file := range keyFiles {
		f.Add(file)
	}
	f.Fuzz(func(_ *testing.T, file string) { keyFrom(file, "") })
}
