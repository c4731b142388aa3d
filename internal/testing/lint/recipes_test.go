package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// exception says why some settings or gateways are absent from a place that their recipe names.
type exception struct {
	place, names, reason string
}

// Every setting of media appears in every place that CONTRIBUTING.md names for it.
func TestRecipeOfSettings(t *testing.T) {
	checkRecipe(t, "Adding a setting of media", fieldsOf(t, "internal/cluster/settings/settings.go", "Settings"), []exception{
		{"internal/cluster/settings/portable.go", "Keyspace Bucket", "It travels among the properties."},
		{"client.go", "Keyspace Bucket", "It is among the properties."},
		{"client.go", "Classes", "Its parts are separate fields."},
		{"client.go", "Redundancy Limits Quota Schedule ScheduleLock SkipUnchanged", "The Go client leaves it to the command line."},
		{"web/static", "Cache Keyspace SkipUnchanged Exclusive", "Only the command line sets it."},
		{"internal/client/csi", "Description Keyspace ScheduleLock SkipUnchanged Bucket", "A StorageClass has no use for it."},
		{"internal/testing/sim/cluster", "Description Keyspace Limits Quota ScheduleLock SkipUnchanged", "It does not change how data is kept."},
	})
}

// Every gateway appears in every place that CONTRIBUTING.md names for it.
func TestRecipeOfGateways(t *testing.T) {
	entries, err := os.ReadDir("internal/server/frontend")
	if err != nil {
		t.Fatal(err)
	}
	var gateways []string
	for _, e := range entries {
		if e.IsDir() && e.Name() != "testdata" {
			gateways = append(gateways, e.Name())
		}
	}
	checkRecipe(t, "Adding a gateway", gateways, []exception{
		{"internal/base/budget/table.go", "curve files s3", "It uses the share of HTTP."},
		{"deploy/helm", "curve mimei", "It shares the API's port."},
		{"internal/api/atoll.proto", "curve", "It shares the API's port, and its data goes over NBD."},
		{"internal/api/atoll.proto", "mimei", "It shares the API's port, and keeps no connection to a medium."},
		{"internal/testing/sim/cluster", "curve mimei", "It only translates to calls that the simulation makes itself."},
	})
}

// Signature V2 signs only the parameters that isSubresource lists, so an operation on another one could be forged.
func TestRecipeOfSubresources(t *testing.T) {
	text := readPlace(t, "internal/gateway/s3/operations.go")
	_, list, _ := strings.Cut(text, "\nfunc isSubresource(")
	list, _, _ = strings.Cut(list, "\n}")
	routes := regexp.MustCompile(`route\{\w+, (?:true|false), "([^"]+)"\}`).FindAllStringSubmatch(text, -1)
	if len(routes) == 0 {
		t.Fatal("operationFor has no routes")
	}
	for _, route := range routes {
		for name := range strings.FieldsSeq(route[1]) {
			if name != "copy" && !strings.Contains(list, `"`+name+`"`) { // The word copy stands for a header.
				t.Errorf("isSubresource lacks %q", name)
			}
		}
	}
}

// Older servers drop the fields of a bucket's rules that they do not know, so a new one has a level below which the frontend refuses it.
func TestRecipeOfBucketRules(t *testing.T) {
	atMinLevel := []string{"Policy", "Public", "CORS", "Lifecycle", "Tags", "PublicACL", "Block", "Suspended", "ObjectLock"}
	levels := map[string]string{} // It has the name of each later field's constant.
	frontend := readPlace(t, "internal/server/frontend/s3/s3.go")
	for _, field := range fieldsOf(t, "internal/gateway/s3/buckets.go", "Rules") {
		if !slices.Contains(atMinLevel, field) && !strings.Contains(frontend, "RequireLevel(catalog."+levels[field]+",") {
			t.Errorf("the field %s of Rules needs a format level in this test, and a check of that level in the frontend", field)
		}
	}
}

// checkRecipe looks for each name in each place of the recipe's table. It also refuses an exception that is not needed.
func checkRecipe(t *testing.T, title string, names []string, exceptions []exception) {
	_, recipe, _ := strings.Cut(readPlace(t, "CONTRIBUTING.md"), "\n## "+title+"\n")
	recipe, _, _ = strings.Cut(recipe, "\n## ")
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (.*) \\|$").FindAllStringSubmatch(recipe, -1)
	if len(rows) == 0 || len(names) == 0 {
		t.Fatalf("%s: %d places for %d names", title, len(rows), len(names))
	}
	unused := map[[2]string]bool{}
	for _, e := range exceptions {
		for name := range strings.FieldsSeq(e.names) {
			unused[[2]string{e.place, name}] = true
		}
	}
	for _, row := range rows {
		place, duty := row[1], row[2]
		text := readPlace(t, place)
		for _, name := range names {
			if spellings(name).MatchString(text) {
				continue
			}
			if key := [2]string{place, name}; unused[key] {
				delete(unused, key)
			} else {
				t.Errorf("%s does not mention %s: %s", place, name, duty)
			}
		}
	}
	for key := range unused {
		t.Errorf("the exception for %s in %s is not needed", key[1], key[0])
	}
}

// spellings matches a Go name also as a flag, a JSON field or words: MinReplicas, min-replicas, min_replicas.
func spellings(name string) *regexp.Regexp {
	return regexp.MustCompile("(?i)" + regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(name, "$1[-_ ]?$2"))
}

// comment matches a comment of Go, JavaScript or protobuf that runs to the end of its line.
var comment = regexp.MustCompile(`(?m)(^|\s)// .*`)

// readPlace returns the text of a file, or of all files below a folder, without such comments.
func readPlace(t *testing.T, place string) string {
	var all strings.Builder
	err := filepath.WalkDir(place, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || slices.Contains(strings.Split(path, "/"), "testdata") {
			return err
		}
		text, err := os.ReadFile(path)
		all.Write(comment.ReplaceAll(text, nil))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// fieldsOf returns the names of a struct's fields.
func fieldsOf(t *testing.T, file, typeName string) (names []string) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(parsed, func(n ast.Node) bool {
		if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.Name == typeName {
			for _, field := range spec.Type.(*ast.StructType).Fields.List {
				for _, name := range field.Names {
					names = append(names, name.Name)
				}
			}
		}
		return true
	})
	return names
}
