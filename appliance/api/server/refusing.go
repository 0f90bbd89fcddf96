package server

import "net/http"

// Refusing returns a handler that answers every request with the same error, for a node that cannot start.
func Refusing(why error) http.Handler {
	return lingering(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeError(w, why) }))
}
