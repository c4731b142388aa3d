package cli

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/atollstore/atoll/internal/base/textfile"
)

// This file reads access keys from the files of S3 servers and clients. No error quotes a file's text.

// maxKeyFile bounds a file of keys, and each file in an archive.
const maxKeyFile = 16 << 20

// savedKey is an access key as a file has it.
type savedKey struct {
	id, secret, token, status, expiration string

	parent   string // A service account belongs to this user.
	policy   string // This is the JSON of a service account's own policy.
	exported bool   // MinIO's export has named that user.
	verbatim bool   // A server has written the file, so the key is as clients send it.
	expands  bool   // A shell would replace a part of the ID or the secret.
	encoded  bool   // The secret is in base64.

	federated bool // A service account's user comes from an identity provider.

	quotedID, quotedSecret bool // The value stood in single quotes, where no shell or Compose replaces a variable.
}

// field returns the field that a name such as AWS_ACCESS_KEY_ID, secretKey or "Access key ID" stands for, or nil.
// prefix is the beginning of the name, such as "aws".
func (k *savedKey) field(name string) (field *string, prefix string) {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	name = strings.TrimPrefix(strings.Join(words, ""), "export")
	for _, known := range []struct {
		suffix string
		field  *string
	}{
		{"secretaccesskey", &k.secret}, {"secretkey", &k.secret}, {"rootpassword", &k.secret},
		{"accesskeyid", &k.id}, {"accesskey", &k.id}, {"rootuser", &k.id},
		{"sessiontoken", &k.token}, {"status", &k.status}, {"expiration", &k.expiration},
	} {
		prefix, found := strings.CutSuffix(name, known.suffix)
		if found {
			return known.field, prefix
		}
	}
	return nil, ""
}

// set fills the field of that name, if there is one and it is empty.
func (k *savedKey) set(name, value string) {
	field, _ := k.field(name)
	if field != nil && *field == "" {
		*field = value
	}
}

// expires returns the zero time for a key that does not expire.
func (k *savedKey) expires() (time.Time, error) {
	if k.expiration == "" || k.expiration == "no-expiry" {
		return time.Time{}, nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04:05 -0700 MST"} {
		at, err := time.Parse(layout, k.expiration)
		if err == nil && at.Unix() <= 0 { // MinIO writes 1970 for "never".
			return time.Time{}, nil
		}
		if err == nil {
			return at, nil
		}
	}
	return time.Time{}, errors.New("the key's expiration is not a time such as 2026-01-31T12:00:00Z")
}

func readKeyFile(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxKeyFile+1))
	if len(data) > maxKeyFile {
		return nil, fmt.Errorf("it is larger than %d MiB", maxKeyFile>>20)
	}
	return data, err
}

// parseKeys returns the keys in MinIO's IAM export, in JSON, in CSV or in lines of settings. Some may be incomplete.
func parseKeys(data []byte) ([]savedKey, error) {
	if bytes.HasPrefix(data, []byte("PK\x03\x04")) {
		return keysInArchive(data)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	keys, err := keysInText(text)
	markEncoded(keys, text)
	return keys, err
}

func keysInText(text string) ([]savedKey, error) {
	if strings.HasPrefix(strings.TrimLeft(text, "[ \t\n"), "{") {
		return keysInJSON(text)
	}
	for _, separator := range ",;\t|" {
		keys := keysInTable(text, separator)
		if len(keys) > 0 {
			return keys, nil
		}
	}
	return keysInSettings(text), nil
}

func keysInArchive(data []byte) ([]savedKey, error) {
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, err
	}
	var text []byte
	for _, name := range []string{"users.json", "svcaccts.json"} {
		i := slices.IndexFunc(archive.File, func(f *zip.File) bool { return path.Base(f.Name) == name })
		if i < 0 {
			continue
		}
		part, err := readArchived(archive.File[i])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		text = append(text, part...)
	}
	keys, err := keysInJSON(string(text))
	for i := range keys {
		keys[i].verbatim = true
	}
	return keys, err
}

func readArchived(f *zip.File) ([]byte, error) {
	r, err := f.Open()
	if err != nil {
		return nil, err
	}
	text, err := readKeyFile(r)
	return text, errors.Join(err, r.Close())
}

func keysInJSON(text string) (keys []savedKey, _ error) {
	for d := json.NewDecoder(strings.NewReader(text)); ; {
		var value any
		err := d.Decode(&value)
		var syntax *json.SyntaxError
		switch {
		case err == io.EOF:
			return keys, nil
		case errors.As(err, &syntax):
			return nil, fmt.Errorf("line %d is not valid JSON", 1+strings.Count(text[:min(int(syntax.Offset), len(text))], "\n"))
		case err != nil:
			return nil, errors.New("its JSON is incomplete or invalid")
		}
		keys = appendJSONKeys(keys, "", value)
	}
}

// appendJSONKeys finds the objects with a secret. MinIO's users have a status, and their name for an ID.
func appendJSONKeys(keys []savedKey, name string, value any) []savedKey {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			keys = appendJSONKeys(keys, "", element)
		}
	case map[string]any:
		var k savedKey
		first := len(keys)
		for _, member := range slices.Sorted(maps.Keys(value)) {
			text, _ := value[member].(string)
			k.set(member, text)
			if member == "parent" || member == "parentUser" {
				k.parent, k.exported = text, member == "parent"
			}
			switch object, is := value[member].(map[string]any); {
			case is && (member == "sessionPolicy" || member == "policy"):
				policy, _ := json.Marshal(object) // It has just been decoded.
				k.policy = string(policy)
			case is && member == "claims":
				k.federated = object["ldapUser"] != nil || object["sub"] != nil
			}
			keys = appendJSONKeys(keys, member, value[member])
		}
		if k.status != "" {
			k.id = cmp.Or(k.id, name)
		}
		if k.secret != "" {
			keys = append(keys, k)
		}
		// A user's state also applies to the keys within it. Ceph has the fields active and suspended.
		if k.disabled() || value["active"] == false || value["suspended"] == true || value["suspended"] == 1.0 {
			for i := first; i < len(keys); i++ {
				keys[i].status = "disabled"
			}
		}
	}
	return keys
}

// keysInTable returns the rows below the first one that names the columns of the ID and the secret.
func keysInTable(text string, separator rune) (keys []savedKey) {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.Comment, r.FieldsPerRecord, r.LazyQuotes, r.TrimLeadingSpace = separator, '#', -1, true, separator != '\t'
	var header []string
	for {
		row, err := r.Read()
		if err != nil { // With these options, only the end of the text is an error.
			return keys
		}
		var k, titles savedKey
		for i, cell := range row {
			titles.set(cell, cell)
			if i < len(header) {
				k.set(header[i], strings.TrimSpace(cell))
			}
		}
		if header == nil && titles.id != "" && titles.secret != "" {
			header = row
		} else if k.secret != "" {
			keys = append(keys, k)
		}
	}
}

// keysInSettings reads lines of NAME=VALUE or NAME: VALUE. The names of one key share a section and a prefix.
func keysInSettings(text string) (keys []savedKey) {
	byPrefix := map[string]int{}
	var earlierIDs []string // Each key follows one with this ID in its section, if any.
	inSection := false      // Files with sections have no variables.
	for line := range strings.Lines(text) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "$env:")
		if strings.HasPrefix(line, "[") {
			clear(byPrefix)
			inSection = inSection || !strings.HasPrefix(line, "[ ") && !strings.HasPrefix(line, "[[") // Those begin a shell's tests.
		}
		end := strings.IndexAny(line, "=:")
		if end < 0 || line[0] == '#' || line[0] == ';' {
			continue
		}
		name := line[:end]
		field, prefix := new(savedKey).field(name)
		if field == nil {
			continue
		}
		i, begun := byPrefix[prefix]
		if begun {
			field, _ = keys[i].field(name)
		}
		if !begun || *field != "" {
			earlierIDs = append(earlierIDs, "")
			if begun {
				earlierIDs[len(keys)] = keys[i].id
			}
			i = len(keys)
			keys = append(keys, savedKey{})
			byPrefix[prefix] = i
		}
		value := textfile.Value(line[end+1:])
		keys[i].set(name, value)
		field, _ = keys[i].field(name)
		quoted := strings.HasPrefix(strings.TrimSpace(line[end+1:]), "'")
		if quoted && line[end] == '=' && line[0] != '-' { // In YAML, Compose replaces variables whatever the quotes.
			keys[i].quotedID = keys[i].quotedID || field == &keys[i].id
			keys[i].quotedSecret = keys[i].quotedSecret || field == &keys[i].secret
		}
		literal := inSection || quoted
		if (field == &keys[i].id || field == &keys[i].secret) && !literal && expansion.MatchString(value) {
			keys[i].expands = true
		}
	}
	for i, k := range keys {
		if k.id == "" && k.secret != "" { // It is a second secret for that ID.
			keys[i].id = earlierIDs[i]
		}
	}
	return keys
}
