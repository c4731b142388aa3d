package client

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Table prints rows under headers, in columns two spaces apart. Columns whose
// header begins with ">" are right-aligned.
// On a narrow terminal, a last column whose header begins with "<" loses the start of the paths in it.
func (a *App) Table(headers []string, rows [][]string) {
	width := make([]int, len(headers))
	right := make([]bool, len(headers))
	for i, h := range headers {
		h, right[i] = strings.CutPrefix(h, ">")
		headers[i] = h
		width[i] = Width(h)
		for _, r := range rows {
			width[i] = max(width[i], Width(Printable(r[i])))
		}
	}
	last, room := len(headers)-1, TerminalWidth(a.Out)
	var shorten bool
	headers[last], shorten = strings.CutPrefix(headers[last], "<")
	for _, w := range width[:last] {
		room -= w + 2
	}
	line := func(cells []string) {
		var b strings.Builder
		for i, c := range cells {
			if c = Printable(c); i == last && shorten && room >= minShortened && strings.HasPrefix(c, "/") {
				c = clipStart(c, room)
			}
			pad := strings.Repeat(" ", width[i]-Width(c))
			if right[i] {
				b.WriteString(pad + c)
			} else {
				b.WriteString(c + pad)
			}
			b.WriteString("  ")
		}
		fmt.Fprintln(a.Out, strings.TrimRight(b.String(), " "))
	}
	line(headers)
	for _, r := range rows {
		line(r)
	}
}

// JSON prints a message of the API as one document, with sizes as integers.
func (a *App) JSON(m proto.Message) error {
	b, err := PlainJSON(m)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if a.Output == "json" {
		err = json.Indent(&out, b, "", "  ")
	} else {
		err = json.Compact(&out, b)
	}
	if err != nil {
		return fmt.Errorf("write json: %w", err)
	}
	out.WriteByte('\n')
	_, err = io.Copy(a.Out, &out)
	return err
}

// Show prints m as JSON if that is wanted, else whatever table prints.
func (a *App) Show(m proto.Message, table func()) error {
	if a.Output != "table" {
		return a.JSON(m)
	}
	table()
	return nil
}

// ShowList is show for an answer that is a list: each of it is a line of jsonl.
func ShowList[M proto.Message](a *App, m proto.Message, list []M, table func()) error {
	if a.Output != "jsonl" {
		return a.Show(m, table)
	}
	for _, item := range list {
		if err := a.JSON(item); err != nil {
			return err
		}
	}
	return nil
}

// Plain prints what is no message of the API as JSON.
func (a *App) Plain(v any) error {
	b, err := json.Marshal(v)
	if a.Output == "json" && err == nil {
		b, err = json.MarshalIndent(v, "", "  ")
	}
	if err != nil {
		return fmt.Errorf("write json: %w", err)
	}
	_, err = fmt.Fprintln(a.Out, string(b))
	return err
}

// List prints what Plain would print for a slice, or with jsonl for each element, without keeping the elements.
type List struct {
	a     *App
	begun bool
}

// JSONList returns an empty list.
func (a *App) JSONList() *List { return &List{a: a} }

// Add prints an element.
func (l *List) Add(v any) error {
	if l.a.Output != "json" {
		return l.a.Plain(v)
	}
	b, err := json.MarshalIndent(v, "  ", "  ")
	if err != nil {
		return fmt.Errorf("write json: %w", err)
	}
	before := ","
	if !l.begun {
		before, l.begun = "[", true
	}
	_, err = fmt.Fprintf(l.a.Out, "%s\n  %s", before, b)
	return err
}

// End closes the array. Without it, the output of a failed command is not valid JSON.
func (l *List) End() (err error) {
	switch {
	case l.begun:
		_, err = fmt.Fprint(l.a.Out, "\n]\n")
	case l.a.Output == "json":
		_, err = fmt.Fprintln(l.a.Out, "[]")
	}
	return err
}

// PlainJSON is protojson with 64-bit integers as JSON numbers, as people and jq
// expect of byte counts; they stay exact up to 2^53.
func PlainJSON(m proto.Message) ([]byte, error) {
	b, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("write json: %w", err)
	}
	var v any
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	if err := dec.Decode(&v); err != nil {
		return nil, fmt.Errorf("write json: %w", err)
	}
	return json.Marshal(numbers(v, m.ProtoReflect().Descriptor()))
}

// numbers turns the quoted integers of protojson into numbers where the fields
// of the message are integers.
func numbers(v any, d protoreflect.MessageDescriptor) any {
	fields, ok := v.(map[string]any)
	if !ok {
		return v // a well-known type, such as a time
	}
	for key, value := range fields {
		f := d.Fields().ByJSONName(key)
		if f == nil || f.IsMap() {
			continue
		}
		list, repeated := value.([]any)
		if !repeated {
			fields[key] = number(value, f)
			continue
		}
		for i := range list {
			list[i] = number(list[i], f)
		}
	}
	return fields
}

func number(v any, f protoreflect.FieldDescriptor) any {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return numbers(v, f.Message())
	case protoreflect.Int64Kind, protoreflect.Uint64Kind, protoreflect.Sint64Kind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		if s, ok := v.(string); ok {
			return json.Number(s)
		}
	}
	return v
}

// Size formats bytes with three significant digits in IEC units, or exactly.
func (a *App) Size(n int64) string {
	if a.exact {
		return strconv.FormatInt(n, 10)
	}
	return FormatSize(n)
}

// FormatSize formats bytes with three significant digits in IEC units.
func FormatSize(n int64) string { return atoll.HumanSize(n) }

// ParseSize is atoll.ParseSize for the command line.
func ParseSize(s string) (int64, error) {
	n, err := atoll.ParseSize(s)
	if err != nil {
		return 0, UsageError{err}
	}
	return n, nil
}

// Ago formats how long ago t was.
func Ago(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	d := time.Since(t)
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// Columns is the width that help texts are made for.
const Columns = 80
