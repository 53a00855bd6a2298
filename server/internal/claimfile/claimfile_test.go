package claimfile

import (
	"bytes"
	"encoding/csv"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/warifu/warifu/storage/claim"
)

// A claim file is a CSV export of claims that an operator edits in a spreadsheet and uploads again.
// A spreadsheet would alter markedIDs, so they get a text marker. escapedIDs need escape sequences.
var (
	plainIDs = []string{
		"order-17", "INV-1001", "pi_3MtwBwLkdIwHu7ix28a3tqPa", "123e4567-e89b-12d3-a456-426614174000", "5f0c2a9e7b3d4c18a6e1f4b2d8c07a35",
		"market-5", "café", "注文-1", "a,b", `say "hi"`,
	}
	markedIDs = []string{
		"12345678901234567890", "007", "1E5", "123456789012e3", "1.10", "2027-01-31", "1/2", "12:30", "MAR1", "Sept-2", "May 5, 2020", "TRUE", "wahr",
		"=1+1", "+49301234", "-5", "@SUM(A1)", "'quoted", " padded ", "(5)", "5%", "$5", "USD100", "#N/A", "text:x", "\t=1", "😀",
	}
	escapedIDs = []string{"two\r\nlines", "x;=1+1", `x,"@A1`, "zero\u200bwidth", "end ", `end\u{20}`}
)

func samples() (claims []Claim) {
	at := time.Date(2027, 1, 31, 12, 0, 0, 0, time.UTC)
	for i, id := range slices.Concat(plainIDs, markedIDs, escapedIDs) {
		claims = append(claims, Claim{
			Key: claim.Key{Tenant: 4, Consumer: []string{"pay", "2027", "-x"}[i%3], EventID: id}, Fence: claim.Fence(1801396800123456 + i),
			Description: claim.Description{Operation: "=cmd|' /C calc'!A0", Reference: id}, Attempt: 1, GrantedAt: at, LeaseUntil: at.Add(time.Minute),
		})
	}
	return claims
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// sampleCells returns the cells of the exported samples, with the action "retry" in each row.
func sampleCells() [][]string {
	rows := must(csv.NewReader(bytes.NewReader(must(Write("shop", samples(), true))[len(byteOrderMark):])).ReadAll())
	for _, row := range rows[1:] {
		row[0] = "retry"
	}
	return rows
}

func toCSV(rows [][]string, separator rune) string {
	var b strings.Builder
	w := csv.NewWriter(&b)
	w.Comma = separator
	must(0, w.WriteAll(rows))
	return b.String()
}

// readAll reads a file as a client sends it: in parts of at most partBytes.
func readAll(t *testing.T, file string, partBytes int) []Row {
	t.Helper()
	return readAs(t, "", file, partBytes)
}

func readAs(t *testing.T, label, file string, partBytes int) (rows []Row) {
	t.Helper()
	declared, ok := ParseCharset(label)
	if !ok {
		t.Fatalf("unknown encoding %q", label)
	}
	for token := ""; ; {
		at, ok := ParseToken(token)
		if !ok {
			t.Fatalf("invalid token %q", token)
		}
		at.Declared = declared
		part := Read([]byte(file[:min(len(file), partBytes)]), at, len(file) <= partBytes)
		if rows = append(rows, part.Rows...); part.Next == nil {
			return rows
		}
		file, token = file[part.Consumed:], part.Next.Token()
	}
}

// wantSamples expects a problem in exactly those rows whose ID the encoding cannot hold.
func wantSamples(t *testing.T, rows []Row, action Action, label string) {
	t.Helper()
	slices.SortFunc(rows, func(a, b Row) int { return int(a.Fence - b.Fence) })
	want := samples()
	if len(rows) != len(want) {
		t.Fatalf("read %d rows of %d: %+v", len(rows), len(want), rows)
	}
	for i, row := range rows {
		lost := label != "" && strings.Contains(savedAs(label, cell(want[i].Key.EventID)), "?")
		if (row.Problem != "") != lost || row.Key != want[i].Key || row.Fence != want[i].Fence || !lost && row.Action != action {
			t.Errorf("%q was read as %+v, want its key, fence and action (lost: %t)", want[i].Key.EventID, row, lost)
		}
	}
}

// An operator must be able to search the sheet for an ID.
func TestCellShowsTheIDWithAMarkerOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	for _, id := range plainIDs {
		if cell(id) != id {
			t.Errorf("%q appears as %q, want it unchanged", id, cell(id))
		}
	}
	for _, id := range markedIDs {
		if want := textMarker + escape(id); cell(id) != want {
			t.Errorf("%q appears as %q, want %q", id, cell(id), want)
		}
	}
}

// A program may split rows at any separator, and then ignores the quotes.
func TestNoCellIsAFormula(t *testing.T) {
	t.Parallel()
	for piece := range strings.FieldsFuncSeq(toCSV(sampleCells(), ','), func(r rune) bool { return strings.ContainsRune(separators+"\r\n", r) }) {
		if piece = strings.TrimLeft(piece, `" `); piece != "" && strings.ContainsAny(piece[:1], "=+-@") {
			t.Errorf("%q can become a formula", piece)
		}
	}
}

func TestEverySpreadsheetSaveFormatReadsBackTheSameRows(t *testing.T) {
	t.Parallel()
	plain := toCSV(sampleCells(), ',')
	utf16 := func(order unicode.Endianness) string {
		return must(unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(toCSV(sampleCells(), '\t'), "\n", "\r\n")))
	}
	rearranged := sampleCells()
	slices.Reverse(rearranged[1:])
	for i, row := range rearranged {
		slices.Reverse(row)
		rearranged[i] = append(row, "a note\nof two lines")[:len(row)+min(i, 1)]
	}
	header, body, _ := strings.Cut(plain, "\n")
	for name, file := range map[string]string{
		"plain": plain, "byte order mark": byteOrderMark + plain, "semicolons": "sep=;\n" + toCSV(sampleCells(), ';'),
		"UTF-16 LE": utf16(unicode.LittleEndian), "UTF-16 BE": utf16(unicode.BigEndian),
		"CR": strings.ReplaceAll(plain, "\n", "\r"), "no last line end": strings.TrimSpace(plain), "rearranged": toCSV(rearranged, ','),
		"blank rows": "Incident 4711\n\n" + strings.ReplaceAll(plain, "\n", "\r\n\r\n,,,\r\n"),
		"retyped":    strings.ToUpper(strings.ReplaceAll(header, "_", " ")) + "\n" + strings.ReplaceAll(body, "retry,", " Retry ,"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			whole := readAll(t, file, PartBytesMax)
			for size := 700; size < 1100; size += 13 {
				if got := readAll(t, file, size); !slices.Equal(got, whole) {
					t.Fatalf("in parts of %d bytes:\n%+v\nwhole:\n%+v", size, got, whole)
				}
			}
			wantSamples(t, whole, Retry, "")
		})
	}
}

// The files are the export of 0.2.0, which has no step column, after a real spreadsheet program.
// See testdata/README.md.
func TestFilesSavedByGnumericReadBackTheSameRows(t *testing.T) {
	t.Parallel()
	rowsOf := func(file []byte) [][]string { return must(csv.NewReader(bytes.NewReader(file)).ReadAll()) }
	current := rowsOf(must(Write("shop", samples(), true)))
	step := slices.Index(current[0], columnStep)
	for i := range current {
		current[i] = slices.Delete(current[i], step, step+1)
	}
	if !slices.EqualFunc(rowsOf(must(os.ReadFile("testdata/exported.csv"))), current, slices.Equal) {
		t.Error("the export has changed; regenerate the files in testdata")
	}
	files := must(filepath.Glob("testdata/gnumeric-*"))
	if len(files) == 0 {
		t.Fatal("testdata has no gnumeric files")
	}
	for _, name := range files {
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			label := map[string]string{"gnumeric-windows.csv": "windows-1252"}[filepath.Base(name)]
			wantSamples(t, readAs(t, label, string(must(os.ReadFile(name))), PartBytesMax), Undecided, label)
		})
	}
}

// The key column encodes the row's consumer, event ID and fence, so that a changed cell is detected.
func TestCorruptRowIsReportedWithItsLine(t *testing.T) {
	t.Parallel()
	const action, id, consumer, fence, key = 0, 1, 2, 12, 13
	number := 1 + len(plainIDs) // the row of the long number, which precedes that of 007
	for name, corrupt := range map[string]func(row, next []string){
		"rounded ID":            func(row, _ []string) { row[id] = "1.23457E+19" },
		"ID of another row":     func(row, next []string) { row[id] = next[id] },
		"key of another":        func(row, next []string) { row[key] = next[key] },
		"other consumer":        func(row, next []string) { row[consumer] = next[consumer] },
		"rounded fence":         func(row, _ []string) { row[fence] = "1801396800123460" },
		"empty ID":              func(row, _ []string) { row[id] = "" },
		"empty key":             func(row, _ []string) { row[key] = "" },
		"cut key":               func(row, _ []string) { row[key] = row[key][:len(row[key])-8] },
		"ID read as Latin-1":    func(row, _ []string) { copy(row, sampleCells()[7]); row[id] = "cafÃ©" },
		"ID with a lost letter": func(row, _ []string) { copy(row, sampleCells()[7]); row[id] = "caf?" },
		"unknown action":        func(row, _ []string) { row[action] = "done" },
	} {
		rows := sampleCells()
		corrupt(rows[number], rows[number+1])
		bad := slices.DeleteFunc(readAll(t, toCSV(rows, ','), 1000), func(r Row) bool { return r.Problem == "" })
		if len(bad) != 1 || int(bad[0].Line) != number+1 {
			t.Errorf("%s on line %d: got %+v, want one problem on that line", name, number+1, bad)
		}
	}
}

func TestTypoInARowKeyNeverSelectsAnotherGrant(t *testing.T) {
	t.Parallel()
	c := samples()[0]
	text := rowKey(c.Key, c.Fence)
	for i := range text {
		for _, r := range "abcdefghijklmnopqrstuvwxyz234567" {
			if k, fence, ok := parseRowKey(text[:i] + string(r) + text[i+1:]); ok && (k != c.Key || fence != c.Fence) {
				t.Fatalf("with %c at %d, the row key parses as another grant: %v, %d", r, i, k, fence)
			}
		}
	}
}

func TestUnreadableFileGivesOneProblemWithItsLine(t *testing.T) {
	t.Parallel()
	plain := toCSV(sampleCells(), ',')
	header, body, _ := strings.Cut(plain, "\n")
	for name, c := range map[string]struct {
		file string
		line uint32
	}{
		"empty": {"", 1}, "workbook": {"PK\x03\x04\x14\x00", 1}, "no header": {body, 1},
		"no action column": {strings.Replace(plain, "action", "decision", 1), 1}, "two action columns": {strings.Replace(plain, "attempt", "Action", 1), 1},
		"open quote": {header + "\n\n\"" + strings.Repeat("x\n", PartBytesMax), 2}, "stray quote": {header + "\n\n5\" disk\n", 3},
	} {
		if rows := readAll(t, c.file, PartBytesMax); len(rows) != 1 || rows[0].Problem == "" || rows[0].Line != c.line {
			t.Errorf("%s: got %+v, want a problem on line %d", name, rows, c.line)
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	for _, id := range escapedIDs {
		f.Add(id, []byte("action,event_id,row_key\n"+id))
	}
	f.Fuzz(func(t *testing.T, id string, file []byte) {
		if part := Read(file, Position{}, false); part.Consumed > len(file) {
			t.Errorf("consumed %d of %d bytes", part.Consumed, len(file))
		}
		readAs(t, "shift_jis", string(file), 64)
		readAs(t, "utf-16be", string(file), 65)
		key := claim.Key{Tenant: 1, Consumer: "c", EventID: claim.DescriptionText(id)}
		rows := readAll(t, string(must(Write("shop", []Claim{{Key: key, Fence: 1}}, true))), PartBytesMax)
		if want := []Row{{Line: 2, Key: key, Fence: 1}}; !slices.Equal(rows, want) {
			t.Errorf("got %+v, want %+v", rows, want)
		}
	})
}
