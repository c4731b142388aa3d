package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/formats/diskimage"
)

// formatFlags are --format and --export-format of import and export.
type formatFlags struct {
	image, output string // --format names either an image format or an output format.
	rbd           int
}

func (f *formatFlags) add(cmd *cobra.Command, usage string) {
	cmd.Flags().Var(f, "format", usage)
	cmd.Flags().IntVar(&f.rbd, "export-format", 0, "rbd's spelling of --format: 1 is raw, 2 is rbd")
	_ = cmd.RegisterFlagCompletionFunc("format", cobra.FixedCompletions( // This fails only for an unknown flag.
		[]string{"raw", "qcow2", "rbd", "raw.gz", "raw.zst"}, cobra.ShellCompDirectiveNoFileComp))
}

// Set implements pflag.Value. This --format shadows the global one, which is rbd's spelling of
// --output, and so takes its values too.
func (f *formatFlags) Set(value string) error {
	switch value {
	case "plain":
		f.output = "table"
	case "table", "json", "jsonl":
		f.output = value
	default:
		f.image = value
	}
	return nil
}

// String implements pflag.Value.
func (f *formatFlags) String() string { return f.image }

// Type implements pflag.Value.
func (f *formatFlags) Type() string { return "string" }

// requestedFormat returns the format that the flags select, or the zero Format.
func (a *App) requestedFormat(cmd *cobra.Command, f *formatFlags) (diskimage.Format, error) {
	if f.output != "" {
		if cmd.Flags().Changed("output") && f.output != a.Output {
			return diskimage.Format{}, client.Usagef("--format %s cannot be combined with --output %s", f.output, a.Output)
		}
		a.Output = f.output
	}
	want, err := diskimage.ParseFormat(f.image)
	if err != nil {
		err = client.Usagef("--format %s: want raw, qcow2 or rbd, or one of them compressed, as in raw.zst", f.image)
		if diskimage.ParseName("."+f.image).Driver != "" {
			err = api.WithHint(err, "qemu-img convert turns "+f.image+" into qcow2 and back")
		}
		return want, err
	}
	if !cmd.Flags().Changed("export-format") {
		return want, nil
	}
	container := map[int]diskimage.Container{1: diskimage.Raw, 2: diskimage.RBD}[f.rbd]
	switch {
	case container == "":
		return want, client.Usagef("--export-format %d: want 1 (raw) or 2 (with versions)", f.rbd)
	case want.Container != "" && want.Container != container:
		return want, client.Usagef("--export-format %d is %s, and --format says %s; give one of them", f.rbd, container, want.Container)
	}
	want.Container = container
	return want, nil
}

// exportFormat fills in the requested format from the file's name. It rejects a name that implies a format which
// Atoll cannot write.
func exportFormat(want diskimage.Format, volume, path string) (diskimage.Format, error) {
	name := diskimage.ParseName(path)
	switch {
	case want.Container == diskimage.Raw: // An explicit raw format overrides the name.
		name = diskimage.Name{}
	case want.Container != "":
		name.Container, name.Foreign = "", ""
	}
	if want.Compression != "" {
		name.Compression = want.Compression
		name.Filter = diskimage.ParseName("." + string(want.Compression)).Filter
	}
	format := diskimage.Format{Container: cmp.Or(want.Container, name.Container, diskimage.Raw), Compression: name.Compression}
	export := "atoll volume export " + shellQuote(volume)
	switch {
	case name.Foreign != "":
		return format, foreignExport(name, export, path)
	case name.Filter != "":
		return format, pipedExport(export+" - --format "+string(format.Container), name.Filter, path)
	}
	if read := importFormat(diskimage.Format{}, path); read.Container != "" && read != format && !format.Literal() {
		return format, client.Usagef("export to %s: an import would read that name as %s, not as %s; choose another name", path, read, format)
	}
	return format, nil
}

// foreignExport refuses a name that promises a container which Atoll does not write.
func foreignExport(name diskimage.Name, export, path string) error {
	err := fmt.Errorf("export to %s: Atoll does not write .%s files: %w", path, name.Foreign, atoll.ErrUnsupported)
	if name.Driver == "" {
		return api.WithHint(err, "end the name in .img, .qcow2, .img.gz or .img.zst, or insist with --format raw")
	}
	compress := ""
	if name.Compression != "" || name.Filter != "" {
		plain := unusedPath(strings.TrimSuffix(path, filepath.Ext(path)), "")
		compress = fmt.Sprintf(" && %s < %s > %s", cmp.Or(name.Filter, name.Compression.Program()), shellPath(plain), shellPath(path))
		path = plain
	}
	between := shellPath(unusedPath(path, ".qcow2"))
	return api.WithHint(err, fmt.Sprintf("export qcow2 and convert that: %s %s && qemu-img convert -f qcow2 -O %s %[2]s %[4]s%[5]s",
		export, between, name.Driver, shellPath(path), compress))
}

// pipedExport refuses a compression that Atoll does not write.
func pipedExport(export, filter, path string) error {
	program, _, _ := strings.Cut(filter, " ")
	line := export + " | " + filter
	if path != "-" {
		line += " > " + shellPath(path)
	}
	return api.WithHint(fmt.Errorf("export to %s: Atoll compresses with gzip and zstd, not with %s: %w", path, program, atoll.ErrUnsupported),
		"end the name in .gz or .zst, or use a pipe: "+line)
}

// importFormat fills in the requested format from a name with ".raw". The content must not decide there,
// because a guest chooses the first bytes of its disk.
func importFormat(want diskimage.Format, path string) diskimage.Format {
	name := diskimage.ParseName(path)
	readable := name.Filter == "" || name.Compression != ""
	if want.Container != "" || name.Container != diskimage.Raw || !readable {
		return want
	}
	return diskimage.Format{Container: diskimage.Raw, Compression: cmp.Or(want.Compression, name.Compression)}
}

// misreadAction is what a raw export does if an import would take the disk's bytes for another format.
type misreadAction int

const (
	misreadIgnore misreadAction = iota // The import will not look at them, or rbd's contract applies.
	misreadWarn
	misreadRefuse
)

func actionIfMisread(want, format diskimage.Format, path string) misreadAction {
	switch {
	case format.Container != diskimage.Raw, importFormat(diskimage.Format{}, path) == format:
		return misreadIgnore
	case want.Container == diskimage.Raw:
		return misreadWarn
	}
	return misreadRefuse
}

// checkMisread applies f.ifMisread to a disk.
func (a *App) checkMisread(ctx context.Context, disk diskimage.Disk, f FileFlags) error {
	if f.ifMisread == misreadIgnore {
		return nil
	}
	if raw, err := diskimage.LooksRaw(ctx, disk); raw || err != nil {
		return err
	}
	const cause = "the volume's own bytes look like an image or an archive"
	format := diskimage.Format{Container: diskimage.Raw, Compression: f.compression}
	if f.ifMisread == misreadWarn {
		a.Hint("%s; import this export with --format %s", cause, format)
		return nil
	}
	return api.WithHint(fmt.Errorf("export to %s: %s, so an import would misread it: %w", f.Path, cause, atoll.ErrInvalid),
		fmt.Sprintf("end the name in .%s, or add --format %[1]s to both the export and the import", format))
}

// compressByName sets the compression of a diff or a database's dump from the file's name.
func (f *FileFlags) compressByName() error {
	name := diskimage.ParseName(f.Path)
	switch {
	case name.Foreign != "" || name.Container == diskimage.QCOW2:
		return api.WithHint(fmt.Errorf("export to %s: this command does not write .%s files: %w", f.Path, cmp.Or(name.Foreign, string(name.Container)), atoll.ErrUnsupported),
			"choose another name; one that ends in .gz or .zst compresses the file")
	case name.Filter != "":
		return pipedExport("… -", name.Filter, f.Path)
	}
	return f.compress(name.Compression)
}

// compress sets the file's compression.
func (f *FileFlags) compress(c diskimage.Compression) error {
	f.compression = c
	if c != "" && f.resume {
		return client.Usagef("a compressed export cannot be resumed; omit --resume, or compress the file afterwards")
	}
	return nil
}

// conversionHint explains how to make refused input importable. isFile is false for a pipe.
func conversionHint(foreign *diskimage.ForeignError, path string, isFile bool, volume string) string {
	literal := diskimage.Format{Container: diskimage.Raw}
	if len(foreign.Layers) > 0 {
		literal.Compression = foreign.Layers[0]
	}
	insist := "if it is a raw disk that only looks like that, add --format " + literal.String()
	if foreign.Command == "" {
		return insist
	}
	if strings.HasPrefix(foreign.Command, "atoll ") { // Atoll itself reads pipes and compressed files.
		return "you probably want: " + strings.NewReplacer("{file}", shellPath(path), "{name}", shellQuote(volume)).Replace(foreign.Command) + "\n    " + insist
	}
	advice := "to import the disk in it, run this and import the result"
	if !isFile {
		path, advice = "FILE", "to import the disk in it, save it as FILE, run this and import the result"
	}
	stem := path
	if isDevice(path) { // Do not suggest creating files in /dev.
		stem = filepath.Base(path)
	}
	var steps []string
	for _, layer := range foreign.Layers {
		plain := unusedPath(strings.TrimSuffix(stem, "."+string(layer)), "")
		steps = append(steps, fmt.Sprintf("%s -dc %s > %s", layer.Program(), shellPath(path), shellPath(plain)))
		path, stem = plain, plain
	}
	steps = append(steps, strings.NewReplacer("{file}", shellPath(path), "{option}", shellPath(strings.ReplaceAll(path, ",", ",,")),
		"{raw}", shellPath(unusedPath(stem, ".raw"))).Replace(foreign.Command))
	return advice + ": " + strings.Join(steps, " && ") + "\n    " + insist
}

// unusedPath returns stem+ext, with a number between them if that is needed to name no existing
// file: a suggested command must not overwrite one.
func unusedPath(stem, ext string) string {
	path := stem + ext
	for n := 1; ; n++ {
		if _, err := os.Lstat(path); err != nil && path != "FILE" {
			return path
		}
		path = stem + "." + strconv.Itoa(n) + ext
	}
}

// shellPath quotes a path so that programs take it for neither an option nor, as qemu-img and tar
// do with a colon, a remote address.
func shellPath(path string) string {
	ambiguous := strings.HasPrefix(path, "-") || strings.Contains(path, ":")
	if path != "-" && !filepath.IsAbs(path) && ambiguous {
		path = "./" + path
	}
	return shellQuote(path)
}
