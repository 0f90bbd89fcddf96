package brick

// Probe checks that the drive responds. It is like Flush, but also waits for the map lookups in flight. Calls
// must not overlap.
func (b *Brick) Probe(done func(error)) {
	b.Flush(func(err error) {
		if err != nil {
			done(err)
			return
		}
		b.pmap.AwaitLookups(func() { done(nil) })
	})
}
