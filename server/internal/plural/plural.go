// Package plural writes counts with the right form of their noun.
package plural

import "fmt"

// Count returns n followed by one if n is 1, and otherwise by many.
func Count[N ~int | ~int64 | ~uint64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
