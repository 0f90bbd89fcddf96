package config

import (
	_ "embed"
	"regexp"
)

// Example is petal.toml.example, which lists every key with its meaning and default. The file is a valid
// configuration, and remains valid if all its keys are uncommented.
//
//go:embed petal.toml.example
var Example string

var commentedKey = regexp.MustCompile(`(?m)^# ([a-z_]+ = )`)

func Uncommented() string { return commentedKey.ReplaceAllString(Example, "$1") }
