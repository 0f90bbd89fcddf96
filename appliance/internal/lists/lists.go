// Package lists has the operations on slices that package slices lacks.
package lists

import "slices"

// Every reports whether all elements of a list satisfy ok.
func Every[T any](list []T, ok func(T) bool) bool {
	return !slices.ContainsFunc(list, func(v T) bool { return !ok(v) })
}

// Without returns the elements of a list that the other list lacks.
func Without[T comparable](list, other []T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return slices.Contains(other, x) })
}
