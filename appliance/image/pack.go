package image

import (
	"context"
	"fmt"
	"io"
	"time"

	"petal/appliance/stream"
)

// WriteStream writes the source as a stream with the header h, and sets the size in the header. The last
// block is padded with zeros. After an error the stream has no end frame.
//
// If h has no block size, WriteStream uses the block size of the source. If the source has none either,
// WriteStream looks at the contents. It chooses 4096 if it finds a partition table or a file system that needs
// 4096-byte blocks, and 512 otherwise.
func (s *Source) WriteStream(ctx context.Context, to io.Writer, h stream.Header) error {
	if h.BlockSize == 0 && (s.BlockSize == 512 || s.BlockSize == 4096) {
		h.BlockSize = s.BlockSize
	}
	h.Size = s.Size
	p := &packer{to: to, h: h, window: make([]byte, stream.MaxData)}
	x := &inspector{source: s, to: p, head: NewHead()}
	p.watch = x.seekAnchor
	if err := s.Copy(ctx, x); err != nil {
		return err
	}
	if err := x.finish(); err != nil {
		return err
	}
	if p.h.Size == 0 {
		p.h.Size = p.end
	}
	if err := p.flush(); err != nil {
		return err
	}
	return p.w.EndAt(p.size())
}

// keepAlive is how long a packer may skip zeros without sending a frame. When this time has passed, the packer
// sends the zeros as an extent, because a node disconnects an idle sender.
const keepAlive = 10 * time.Second

// packer turns ascending writes into a stream. It delays the header until its first window is full.
type packer struct {
	to io.Writer
	h  stream.Header  // h.Size is not rounded to blocks, and is 0 while it is unknown
	w  *stream.Writer // nil until the first flush

	watch func() // called before the window is flushed

	window []byte    // the part of the disk that is being written
	at     uint64    // where the window begins
	end    uint64    // where the last write ended
	sent   time.Time // when the last frame was written
}

// size returns the size of the disk in bytes, rounded up to whole blocks, or 0 while it is unknown.
func (p *packer) size() uint64 {
	block := uint64(p.h.BlockSize)
	return (p.h.Size + block - 1) / block * block
}

// WriteAt adds data that lies after all earlier data.
func (p *packer) WriteAt(b []byte, offset int64) (int, error) {
	at := uint64(offset)
	if at < p.end {
		return 0, fmt.Errorf("the data for offset %d came after the data for offset %d", at, p.end)
	}
	for rest := b; len(rest) > 0; {
		if at-p.at >= stream.MaxData {
			if err := p.flush(); err != nil {
				return 0, err
			}
			p.at = at - at%stream.MaxData
		}
		n := copy(p.window[at-p.at:], rest)
		rest, at = rest[n:], at+uint64(n)
	}
	p.end = at
	return len(b), nil
}

// flush writes the non-zero parts of the window and clears it.
func (p *packer) flush() (err error) {
	p.watch()
	if p.w == nil {
		h := p.h
		h.Size, h.Unsized, p.sent = p.size(), p.h.Size == 0, time.Now()
		if p.w, err = stream.NewWriter(p.to, h); err != nil {
			return err
		}
	}
	window := p.window
	if size := p.size(); size > 0 {
		window = window[:min(stream.MaxData, size-p.at)]
	}
	defer clear(window)
	var list []stream.Extent
	for x := range stream.Split(p.at, window) {
		if x.Data != nil || time.Since(p.sent) > keepAlive {
			list = append(list, x)
		}
	}
	if list == nil {
		return nil
	}
	p.sent = time.Now()
	return p.w.Add(stream.Pack(list))
}
