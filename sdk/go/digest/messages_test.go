package digest

import "testing"

// messageFile lists invalid documents and invalid schemes, each with its expected error message.
type messageFile struct {
	Format    int `json:"format"`
	Documents []struct {
		selectionCase
		Name    string `json:"name"`
		Input   string `json:"input"`
		Bytes   []byte `json:"input_base64"`
		Message string `json:"message"`
	} `json:"documents"`
	Schemes []struct {
		selectionCase
		Name    string `json:"name"`
		Schema  string `json:"schema"`
		Version int    `json:"version"`
		Message string `json:"message"`
	} `json:"schemes"`
}

// Every SDK runs these vectors, so that an error has the same text in each language.
func TestErrorMessagesMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	file := loadVectors[messageFile](t, "messages.json")
	if len(file.Documents) < 20 || len(file.Schemes) < 5 {
		t.Fatalf("loaded %d documents and %d schemes, want at least 20 and 5", len(file.Documents), len(file.Schemes))
	}
	for _, c := range file.Documents {
		s := newTestScheme(t, Config{Include: c.Include, Optional: c.Optional, Exclude: c.Exclude})
		document := documentCase{Input: c.Input, Bytes: c.Bytes}
		if _, err := s.Canonical(document.document()); err == nil || err.Error() != c.Message {
			t.Errorf("%s: %v, want %s", c.Name, err, c.Message)
		}
	}
	for _, c := range file.Schemes {
		_, err := New(Config{Schema: c.Schema, Version: c.Version, Include: c.Include, Optional: c.Optional, Exclude: c.Exclude})
		if err == nil || err.Error() != c.Message {
			t.Errorf("%s: %v, want %s", c.Name, err, c.Message)
		}
	}
}
