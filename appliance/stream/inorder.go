package stream

import (
	"cmp"
	"context"
	"iter"
)

// InOrder applies the function do concurrently to the elements of a sequence, with at most the given number of calls
// in flight. It passes the results to the last argument, in the order of the elements. It returns the first error,
// but only after all calls that it has started have returned.
func InOrder[T, R any](ctx context.Context, ahead int, in iter.Seq2[T, error], do func(T) (R, error), then func(R) error) error {
	type result struct {
		r   R
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	queue := make(chan chan result, ahead-1)
	go func() {
		defer close(queue)
		for x, err := range in {
			done := make(chan result, 1)
			select {
			case queue <- done:
			case <-ctx.Done():
				return
			}
			if err != nil {
				done <- result{err: err}
				return
			}
			go func() {
				r, err := do(x)
				done <- result{r, err}
			}()
		}
	}()
	var first error
	for done := range queue {
		x := <-done
		if first == nil {
			if first = x.err; first == nil {
				first = then(x.r)
			}
			if first != nil {
				cancel()
			}
		}
	}
	return cmp.Or(first, ctx.Err())
}
