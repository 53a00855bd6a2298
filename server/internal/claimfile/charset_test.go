package claimfile

import (
	"slices"
	"strings"
	"testing"
)

// A claim file is a CSV export that an operator edits in a spreadsheet and uploads in parts. readAs reads
// it with a declared encoding and a part size. Line 20 of the file is row 18, after the header.

// savedAs encodes text as a spreadsheet does, with a question mark for each character that the encoding lacks.
func savedAs(label, text string) string {
	c, _ := ParseCharset(label)
	var b strings.Builder
	for _, r := range text {
		encoded, err := c.table.NewEncoder().String(string(r))
		if err != nil {
			encoded = "?"
		}
		b.WriteString(encoded)
	}
	return b.String()
}

// withResult returns the samples' file with a result on one line.
func withResult(line int, result string, separator rune) string {
	rows := sampleCells()
	rows[line-1][slices.Index(rows[0], columnResult)] = result
	return strings.ReplaceAll(toCSV(rows, separator), "\n", "\r\n")
}

// In Shift-JIS, the second byte of ポ is a bar, and that of 表 a backslash.
var localResults = map[string]string{
	"cp932": "返金済み ポイント 表", "Windows-1251": "оплачено", "cp1250": "zapłacono", "latin1": "réglé €5", "gb18030": "已退款😀", "big5": "已退款",
	"cp949": "환불됨", "macintosh": "réglé", "utf-16le": "😀\u0a00\u0d0a", "UTF-16BE": "😀\u0a00\u0d0a",
}

func TestDeclaredEncodingKeepsTheResult(t *testing.T) {
	t.Parallel()
	for label, result := range localResults {
		for _, separator := range separators {
			file := savedAs(label, withResult(20, result, separator))
			whole := readAs(t, label, file, PartBytesMax)
			for size := 700; size < 1100; size += 13 {
				if got := readAs(t, label, file, size); !slices.Equal(got, whole) {
					t.Fatalf("%s in parts of %d bytes:\n%+v\nwhole:\n%+v", label, size, got, whole)
				}
			}
			if wantSamples(t, whole, Retry, label); whole[18].Result != result {
				t.Errorf("%s with %q: the result is %q, want %q", label, separator, whole[18].Result, result)
			}
		}
	}
}

func TestUndecodableTextIsReportedWithItsLine(t *testing.T) {
	t.Parallel()
	const line = 3 // before the first sample that is not ASCII
	type attempt struct{ declared, file string }
	attempts := map[string]attempt{
		"wrong declaration": {"shift_jis", savedAs("windows-1251", withResult(line, "я", ','))},
		"undefined byte":    {"windows-1251", strings.Replace(savedAs("windows-1251", withResult(line, "~", ',')), "~", "\x98", 1)},
		"byte order mark":   {"windows-1251", byteOrderMark + savedAs("windows-1251", withResult(line, "оплачено", ','))},
		"NUL":               {"", withResult(line, "o\x00k\x00", ',')},
		"lost earlier":      {"", withResult(line, "r\ufffdgl\ufffd", ',')},
	}
	for label, result := range localResults {
		if !strings.Contains(label, "-16") {
			attempts["undeclared "+label] = attempt{"", savedAs(label, withResult(line, result, ','))}
		}
	}
	for name, a := range attempts {
		for _, size := range []int{400, PartBytesMax} {
			bad := slices.DeleteFunc(readAs(t, a.declared, a.file, size), func(r Row) bool { return r.Problem == "" })
			if len(bad) != 1 || bad[0].Line != line {
				t.Errorf("%s in parts of %d bytes: got %+v, want a problem on line %d", name, size, bad, line)
			}
		}
	}
}

// ASCII in UTF-16 is also valid UTF-8, and valid in every legacy encoding.
func TestUTF16WithoutAMarkIsRefused(t *testing.T) {
	t.Parallel()
	text := toCSV(sampleCells()[:3], ',')
	for _, bigEndian := range []bool{false, true} {
		file := strings.Join(strings.Split(text, ""), "\x00")
		if file += "\x00"; bigEndian {
			file = "\x00" + file[:len(file)-1]
		}
		for _, declared := range []string{"", "utf-8", "windows-1252"} {
			if rows := readAs(t, declared, file, PartBytesMax); len(rows) != 1 || !strings.Contains(rows[0].Problem, "utf-16le") {
				t.Errorf("declared as %q: got %+v, want one problem that names the declaration", declared, rows)
			}
		}
	}
}

func TestByteOrderMarkOverridesTheDeclaration(t *testing.T) {
	t.Parallel()
	rows := readAs(t, "windows-1251", byteOrderMark+withResult(20, "оплачено", ','), 700)
	if wantSamples(t, rows, Retry, ""); rows[18].Result != "оплачено" {
		t.Errorf("result = %q, want the UTF-8 text unchanged", rows[18].Result)
	}
}

func TestUnusableEncodingsAreRefused(t *testing.T) {
	t.Parallel()
	for _, label := range []string{"ansi", "iso-2022-jp", "iso-2022-kr", "x-user-defined"} {
		if _, ok := ParseCharset(label); ok {
			t.Errorf("ParseCharset accepted %s", label)
		}
	}
}
