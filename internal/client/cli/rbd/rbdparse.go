package rbd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// rbdParse splits a command line into words and options.
func rbdParse(args []string) (words []string, opts map[string][]string, err error) {
	opts = map[string][]string{}
	for i := 0; i < len(args); i++ {
		arg := args[i]
		switch {
		case arg == "--":
			return append(words, args[i+1:]...), opts, nil
		case strings.HasPrefix(arg, "--"):
			name, value, given := strings.Cut(arg[2:], "=")
			used, err := addOption(opts, arg, name, value, given, args[i+1:])
			if i += used; err != nil {
				return nil, nil, err
			}
		case len(arg) > 1 && arg[0] == '-':
			used, err := addLetters(opts, arg, args[i+1:])
			if i += used; err != nil {
				return nil, nil, err
			}
		default:
			words = append(words, arg)
		}
	}
	return words, opts, nil
}

// addLetters reads one-letter options: switches, then at most one with a value. It returns
// how many of the following arguments it used.
func addLetters(opts map[string][]string, arg string, next []string) (int, error) {
	for i := 1; ; i++ {
		name, rest := rbdShort[arg[i]], arg[i+1:]
		if !isSwitch(name) || rest == "" || rest[0] == '=' {
			return addOption(opts, arg, name, strings.TrimPrefix(rest, "="), rest != "", next)
		}
		opts[name] = append(opts[name], "")
	}
}

func isSwitch(name string) bool {
	return name == "help" || name == "version" || slices.Contains(rbdSwitches, name)
}

// addOption reads one option, whose value was given with it or is the next argument. It
// returns how many of the following arguments it used.
func addOption(opts map[string][]string, arg, name, value string, given bool, next []string) (used int, err error) {
	setting := settingName(name)
	if setting != "" {
		name = setting
	}
	negated, no := strings.CutPrefix(strings.ReplaceAll(name, "-", "_"), "no_")
	switch {
	case isSwitch(name):
		if on, _ := parseBool(value); given && !on {
			return 0, &rbdFailure{1, fmt.Sprintf("option '--%s' does not take any arguments", name)}
		}
	case no && among(negated, booleanSettings):
		name, value = negated, "false"
	case setting == "" && !slices.Contains(rbdValues, name):
		return 0, &rbdFailure{1, fmt.Sprintf("unrecognised option '%s'", arg)}
	case given:
	case among(name, booleanSettings):
		if value = "true"; len(next) > 0 {
			if _, ok := parseBool(next[0]); ok {
				value, used = next[0], 1
			}
		}
	case len(next) == 0:
		return 0, &rbdFailure{1, fmt.Sprintf("the required argument for option '--%s' is missing", name)}
	default:
		value, used = next[0], 1
	}
	opts[name] = append(opts[name], value)
	return used, nil
}

// rbdFind finds the verb that the first words name.
func rbdFind(words []string) (*rbdVerb, []string) {
	var best *rbdVerb
	length := 0
	verbs := rbdVerbs()
	for i := range verbs {
		for _, name := range append([]string{verbs[i].name}, verbs[i].aliases...) {
			w := strings.Fields(name)
			if len(w) > length && len(w) <= len(words) && slices.Equal(w, words[:len(w)]) {
				best, length = &verbs[i], len(w)
			}
		}
	}
	if best == nil {
		return nil, words
	}
	return best, words[length:]
}

// image reads which image is meant, by options or by a positional argument.
func (r *rbdCall) image(snap int) (cli.Spec, error) {
	return r.spec("pool", "namespace", "image", "snap", snap)
}

// dest is image for the second one.
func (r *rbdCall) dest(snap int) (cli.Spec, error) {
	return r.spec("dest-pool", "dest-namespace", "dest", "dest-snap", snap)
}

func (r *rbdCall) spec(pool, namespace, image, snap string, rule int) (s cli.Spec, err error) {
	name := r.option(image)
	if name == "" {
		name = r.take()
	}
	s, err = rbdSpec(name)
	switch {
	case err != nil:
		return s, err
	case s.Name == "":
		return s, rbdInvalid("%s name was not specified", map[string]string{"image": "image", "dest": "destination image"}[image])
	}
	switch first, _, _ := strings.Cut(name, "/"); strings.Count(name, "/") { // the options give what the spec leaves out
	case 0:
		s.Name = rbdPath(rbdDir(cmp.Or(r.option(pool), r.option("rbd_default_pool")), r.option(namespace)), s.Name)
	case 1:
		s.Name = rbdPath(rbdDir(first, r.option(namespace)), baseName(s.Name))
	}
	s.Version = cmp.Or(s.Version, r.option(snap))
	switch {
	case r.has("snap-id") && s.Version != "":
		return s, rbdInvalid("trying to access snapshot using both name and id.")
	case r.has("snap-id"):
	case rule == snapNone && s.Version != "":
		return s, rbdInvalid("snapshot name specified for a command that doesn't use it")
	case rule == snapMust && s.Version == "":
		return s, rbdInvalid("snapshot name was not specified")
	}
	return s, nil
}

// pool reads which pool and namespace are meant, by options or by a positional argument.
func (r *rbdCall) pool() (pool, namespace string) {
	pool, namespace, _ = strings.Cut(r.take(), "/")
	return cmp.Or(pool, r.option("pool"), r.option("rbd_default_pool")), cmp.Or(namespace, r.option("namespace"))
}

// inherit gives an option the value of another, unless it has one.
func (r *rbdCall) inherit(option, from string) {
	if !r.has(option) && r.has(from) {
		r.opts[option] = r.opts[from]
	}
}

// rbdSpec reads [POOL/[NAMESPACE/]]IMAGE[@SNAP].
func rbdSpec(text string) (cli.Spec, error) {
	name, snap, at := strings.Cut(text, "@")
	parts := strings.Split(name, "/")
	bad := at && (snap == "" || strings.ContainsAny(snap, "@/")) || name != "" && slices.Contains(parts, "")
	if bad {
		return cli.Spec{}, rbdInvalid("invalid spec '%s'", text)
	}
	if len(parts) > 1 && parts[0] == rbdPool {
		parts = parts[1:]
	}
	return cli.Spec{Name: strings.Join(parts, "/"), Version: snap}, nil
}

// rbdDir is the directory that a pool and a namespace stand for.
func rbdDir(pool, namespace string) string {
	pool = strings.Trim(pool, "/")
	if pool == rbdPool {
		pool = ""
	} else if p, ok := strings.CutPrefix(pool, rbdPool+"/"); ok {
		pool = p
	}
	return rbdPath(pool, namespace)
}

// rbdPath joins a directory and a name.
func rbdPath(dir, name string) string {
	if dir == "" || name == "" {
		return dir + name
	}
	return dir + "/" + name
}

// rbdPlace splits a path into what rbd calls pool, namespace and image.
func rbdPlace(path string) (pool, namespace, image string) {
	parts := strings.Split(path, "/")
	image = parts[len(parts)-1]
	if len(parts) == 1 {
		return rbdPool, "", image
	}
	return parts[0], strings.Join(parts[1:len(parts)-1], "/"), image
}

// rbdFull writes a path as rbd shows images of any pool.
func rbdFull(path string) string {
	pool, namespace, image := rbdPlace(path)
	return rbdPath(rbdPath(pool, namespace), image)
}

func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// path reads which file is meant.
func (r *rbdCall) path() (string, error) {
	p := r.option("path")
	if p == "" {
		p = r.take()
	}
	if p == "" {
		return "", rbdInvalid("path was not specified")
	}
	return p, nil
}

// size reads a size as rbd does: a bare number means units of the given size.
func (r *rbdCall) size(option string, unit int64) (int64, error) {
	text := r.option(option)
	digits := strings.TrimRight(text, "0123456789.")
	if digits == "" && text != "" {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil && n <= (1<<62)/unit {
			return n * unit, nil
		}
	}
	n, err := client.ParseSize(text)
	if err != nil || strings.Trim(strings.TrimSpace(text), "0123456789.") == "" { // a bare number is never bytes
		return 0, &rbdFailure{1, fmt.Sprintf("the argument for option '--%s' is invalid", option)}
	}
	return n, nil
}

// number reads an option that is a number.
func (r *rbdCall) number(option string) (uint64, error) {
	if !r.has(option) {
		return 0, nil
	}
	n, err := strconv.ParseUint(r.option(option), 10, 32)
	if err != nil {
		return 0, &rbdFailure{1, fmt.Sprintf("the argument for option '--%s' is invalid", option)}
	}
	return n, nil
}
