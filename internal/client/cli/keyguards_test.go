package cli

import (
	"archive/zip"
	"fmt"
	"strings"
	"testing"
)

func TestDisabledKeysAreNotRevived(t *testing.T) {
	const accounts = `{"OF-GONE":{"parent":"gone","accessKey":"OF-GONE","secretKey":"hidden","status":"on"},
		"OF-SHOP":{"parent":"shop","accessKey":"OF-SHOP","secretKey":"$TWO","status":"on"},
		"OF-ROOT":{"parent":"admin","accessKey":"OF-ROOT","secretKey":"three","status":"on"},
		"OFF":{"parent":"shop","accessKey":"OFF","secretKey":"hidden","status":"off"}}`
	var export strings.Builder
	w := zip.NewWriter(&export)
	for name, text := range map[string]string{
		"users.json": `{"shop":{"secretKey":"one","status":"enabled"},"gone":{"secretKey":"hidden","status":"disabled"}}`, "svcaccts.json": accounts,
	} {
		f, _ := w.Create("iam-assets/" + name)
		fmt.Fprint(f, text)
	}
	w.Close()
	const key = `"access_key":"a","secret_key":"hidden"`
	for _, c := range [][3]string{
		{export.String(), "OF-GONE", "user gone, who is disabled"}, {export.String(), "OFF", "is disabled"},
		{export.String(), "OF-SHOP", "OF-SHOP $TWO expires:false"}, {export.String(), "OF-ROOT", "OF-ROOT three expires:false"},
		{accounts, "OF-GONE", "whole export"},
		{`{"suspended":1,"keys":[{` + key + `}]}`, "", "is disabled"}, {`{"keys":[{` + key + `,"active":false}]}`, "", "is disabled"},
		{`{"suspended":0,"keys":[{"access_key":"a","secret_key":"b","active":true}]}`, "", "a b expires:false"},
		{`{"status":"success","accountStatus":"off",` + key + `}`, "", "is disabled"},
		{"Access key ID,Secret access key,Status\na,hidden,Inactive\n", "", "is disabled"},
	} {
		if got := keyFrom(c[0], c[1]); !strings.Contains(got, c[2]) || strings.Contains(got, "hidden") {
			t.Errorf("key %q of %.60q: %s, want %s", c[1], c[0], got, c[2])
		}
	}
}

func TestOnlyLiteralSecretsAreImported(t *testing.T) {
	const user = "MINIO_ROOT_USER=shop\nMINIO_ROOT_PASSWORD="
	files := map[string]string{
		user + "'pa$word'":    "shop pa$word expires:false",
		user + "'$ECRET2024'": "shop $ECRET2024 expires:false",
		"MINIO_ROOT_USER: shop\nMINIO_ROOT_PASSWORD: '$PASSWORD'":   "variable",
		"[a]\naccess_key_id = shop\nsecret_access_key = $ECRET2024": "NAME='VALUE'",
		user + "abcd1234": "shop abcd1234 expires:false",
		"[a]\naccess_key_id = shop\nsecret_access_key = pa$word":                           "shop pa$word expires:false",
		"MINIO_ROOT_USER=$USER\nMINIO_ROOT_PASSWORD=hidden":                                "variable",
		"kind: Secret\nstringData:\n  accesskey: shop\n  secretkey: s3cr3t-word\n":         "shop s3cr3t-word expires:false",
		"kind: Secret\ndata:\n  accesskey: c2hvcA==\n  secretkey: c2VjcmV0LXdvcmQ=\n":      "base64",
		`{"kind":"Secret","data":{"accesskey":"c2hvcA==","secretkey":"c2VjcmV0LXdvcmQ="}}`: "base64",
	}
	for _, value := range []string{"$MINIO_PASSWORD", `"$password"`, "pre${X}", "$(cat file)", "`cat file`", "%PASSWORD%", "{{ .Values.password }}", "<your-secret>"} {
		files[user+value] = "variable"
	}
	for file, want := range files {
		if got := keyFrom(file, ""); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", file, got, want)
		}
	}
}
