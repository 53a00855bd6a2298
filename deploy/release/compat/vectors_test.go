package compat

import (
	"encoding/json"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
)

// The SDKs' tests read these vectors, so a format stays readable as long as its cases stay. They
// describe stored data, so deploy/release/breaks cannot excuse a change.
func TestReleasedVectorsOfStoredFormatsRemain(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"identity.json", "consumer/completions.json", "digest.json"} {
		old, now := vectorCases(t, released, file), vectorCases(t, current, file)
		if len(old) == 0 {
			t.Errorf("the released %s has no cases", file)
		}
		for list, cases := range old {
			for _, want := range cases {
				if !slices.ContainsFunc(now[list], func(got any) bool { return reflect.DeepEqual(got, want) }) {
					t.Errorf("sdk/vectors/%s: %s has lost the released case %v", file, list, want)
				}
			}
		}
	}
}

// vectorCases returns the lists in a vector file by name.
func vectorCases(t *testing.T, tr tree, file string) map[string][]any {
	t.Helper()
	var fields map[string]any
	if err := json.Unmarshal([]byte(readFile(t, filepath.Join(tr.dir, "sdk/vectors", file))), &fields); err != nil {
		t.Fatal(err)
	}
	lists := map[string][]any{}
	for name, value := range fields {
		if list, ok := value.([]any); ok {
			lists[name] = list
		}
	}
	return lists
}
