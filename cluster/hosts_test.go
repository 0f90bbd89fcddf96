package cluster

import (
	"regexp"
	"testing"
)

func TestNewSecretSuitsEveryHost(t *testing.T) {
	seen, form := map[string]bool{}, regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]{15}$`)
	for range 1000 {
		secret := newHostAccount("web").Secret
		if seen[secret] || !form.MatchString(secret) {
			t.Fatalf("the secret is %q", secret)
		}
		seen[secret] = true
	}
}
