package docs

import (
	"fmt"
	"math"
	"regexp"
	"testing"
)

// WCAG 2.2 requires a ratio of 4.5 to 1.
func TestTextHasEnoughContrastInLightAndDarkSchemes(t *testing.T) {
	t.Parallel()
	schemes := regexp.MustCompile(`--text: (#\w+); --soft: (#\w+); --back: (#\w+); --raised: (#\w+); --line: #\w+; --link: (#\w+); --mark: (#\w+)`).FindAllStringSubmatch(string(style), -1)
	if len(schemes) != 2 {
		t.Fatalf("found %d color schemes in the style sheet, want 2", len(schemes))
	}
	for _, c := range schemes {
		text, soft, back, raised, link, mark := c[1], c[2], c[3], c[4], c[5], c[6]
		for _, pair := range [][2]string{{text, back}, {text, raised}, {soft, back}, {link, back}, {link, raised}, {soft, mark}, {text, mark}} {
			if ratio := contrast(t, pair[0], pair[1]); ratio < 4.5 {
				t.Errorf("%s on %s has contrast %.2f, want at least 4.5", pair[0], pair[1], ratio)
			}
		}
	}
}

// contrast is WCAG's ratio of two colours.
func contrast(t *testing.T, a, b string) float64 {
	t.Helper()
	x, y := luminance(t, a), luminance(t, b)
	return (max(x, y) + 0.05) / (min(x, y) + 0.05)
}

func luminance(t *testing.T, colour string) float64 {
	t.Helper()
	var r, g, b uint8
	if _, err := fmt.Sscanf(colour, "#%02x%02x%02x", &r, &g, &b); err != nil {
		t.Fatal(err)
	}
	linear := func(c uint8) float64 {
		v := float64(c) / 255
		if v <= 0.04045 {
			return v / 12.92
		}
		return math.Pow((v+0.055)/1.055, 2.4)
	}
	return 0.2126*linear(r) + 0.7152*linear(g) + 0.0722*linear(b)
}
