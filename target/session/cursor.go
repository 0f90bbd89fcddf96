package session

// cursor walks through a scatter list from front to back. It never has to go back, because this target always
// negotiates DataPDUInOrder=Yes and DataSequenceInOrder=Yes.
type cursor struct {
	vec [][]byte
	at  int // offset within vec[0]
}

// next returns the next contiguous bytes, at most n, and advances past them. It returns fewer than n at the
// end of a buffer. It returns none only if the list is exhausted or n is 0.
func (c *cursor) next(n int) []byte {
	for len(c.vec) > 0 && c.at == len(c.vec[0]) {
		c.vec, c.at = c.vec[1:], 0
	}
	if len(c.vec) == 0 || n <= 0 {
		return nil
	}
	p := c.vec[0][c.at:]
	if len(p) > n {
		p = p[:n:n]
	}
	c.at += len(p)
	return p
}

// fill copies p into the buffers and returns the number of bytes that fit.
func (c *cursor) fill(p []byte) int {
	done := 0
	for done < len(p) {
		q := c.next(len(p) - done)
		if q == nil {
			break
		}
		done += copy(q, p[done:])
	}
	return done
}
