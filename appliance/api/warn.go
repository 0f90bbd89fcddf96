package api

import (
	"context"
	"strconv"

	"petal/appliance/api/internal/protocol"
)

// Warn adds a warning to the response of the Service method that was called with ctx. A warning
// means that the request succeeded, but that the caller should know something about the result.
// Warn must not be called concurrently for one request.
func Warn(ctx context.Context, text string) {
	if list, ok := ctx.Value(protocol.WarningsKey{}).(*[]string); ok {
		*list = append(*list, strconv.QuoteToASCII(Excerpt(text, protocol.MaxMessage)))
	}
}
