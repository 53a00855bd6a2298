package input

import "strings"

// Bool parses true, t, yes, y, on and 1, and their opposites, in any letter case.
func Bool(text string) (bool, error) {
	switch strings.ToLower(clean(text)) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errorf(ErrSyntax, "%q is not true or false", text)
}

var wordSeparators = strings.NewReplacer("-", "_", " ", "_")

// Fold returns an enum value in lower case, with underscores for hyphens and spaces.
func Fold(text string) string { return wordSeparators.Replace(strings.ToLower(clean(text))) }

// Choice returns the element of choices that matches text when both are normalized by Fold.
func Choice[T ~string](text T, choices ...T) (T, error) {
	names := make([]string, len(choices))
	for i, c := range choices {
		if names[i] = string(c); Fold(names[i]) == Fold(string(text)) {
			return c, nil
		}
	}
	last := len(names) - 1
	return text, errorf(ErrSyntax, "%q is not %s or %s", string(text), strings.Join(names[:last], ", "), names[last])
}
