package cli

import (
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

// This file recognizes keys that must not be imported as their file has them.

var (
	// reference matches what stands for a secret in any kind of file: a variable, a command, a template, a placeholder
	// or an entry of a secret manager.
	reference = regexp.MustCompile("^(" + `\$[{(].*|\$env:[A-Z_][A-Z0-9_]*|%[A-Za-z_]\w*%|.*\{\{.*\}\}.*|<[\w -]+>|ENC\[.*|op://.*|!(vault|secret) .*` + "|`.*`)$")
	// bareVariable matches a reference that a real secret can resemble.
	bareVariable = regexp.MustCompile(`^\$[A-Z_][A-Z0-9_]*$`)
	// expansion matches what a shell or Compose would replace.
	expansion = regexp.MustCompile(`\$[A-Za-z_{($]`)
	// secretKind matches the kind of a Kubernetes Secret, in YAML and in JSON.
	secretKind = regexp.MustCompile(`\bkind["']?:\s*["']?Secret\b`)
	// secretData matches the field in which such a Secret has its values in base64.
	secretData = regexp.MustCompile(`(?m)(^\s*|")data"?:`)
)

var errEncodedKey = errors.New("the key is in base64, as in a Kubernetes Secret; decode its values first")

func (k *savedKey) disabled() bool {
	return slices.Contains([]string{"disabled", "off", "inactive", "expired", "revoked", "suspended"}, strings.ToLower(k.status))
}

// checkLiteral refuses a key whose text is not what its clients send.
func (k *savedKey) checkLiteral() error {
	switch {
	case k.verbatim:
	case k.encoded:
		return errEncodedKey
	case reference.MatchString(k.secret):
		return errors.New("the key's secret is a variable, a command or a placeholder; put its value there")
	case reference.MatchString(k.id):
		return errors.New("the key's ID is a variable, a command or a placeholder; put its value there")
	case !k.quotedSecret && bareVariable.MatchString(k.secret), !k.quotedID && bareVariable.MatchString(k.id):
		return errors.New(`the key looks like a variable; put its value there, or write NAME='VALUE' if it really begins with "$"`)
	case k.expands:
		return errors.New(`the key has a "$" that may begin a variable; put the variable's value there, or the key in single quotes`)
	}
	return nil
}

// markEncoded marks the keys of a file that are in base64. Random secrets are valid base64 too, but not of text.
func markEncoded(keys []savedKey, file string) {
	inSecret := secretKind.MatchString(file) && secretData.MatchString(file)
	for i, k := range keys {
		keys[i].encoded = isEncodedText(k.secret) && (inSecret || isEncodedText(k.id))
	}
}

func isEncodedText(value string) bool {
	decoded, err := base64.StdEncoding.Strict().DecodeString(value)
	text := strings.TrimRight(string(decoded), "\r\n")
	return err == nil && text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// checkParent refuses a service account whose user is disabled, or may be. MinIO then refuses the account, whatever its
// own status. The whole export lacks only root and the users of an identity provider.
func (k *savedKey) checkParent(all []savedKey) error {
	isParent := func(p savedKey) bool { return p.id == k.parent }
	switch {
	case k.parent == "":
	case slices.ContainsFunc(all, func(p savedKey) bool { return isParent(p) && p.disabled() }):
		return fmt.Errorf("the key belongs to the user %s, who is disabled", client.Printable(k.parent))
	case k.exported && !k.verbatim && !slices.ContainsFunc(all, isParent):
		return fmt.Errorf("the file does not say whether the key's user %s is disabled; give the whole export, as a ZIP file", client.Printable(k.parent))
	}
	return nil
}
