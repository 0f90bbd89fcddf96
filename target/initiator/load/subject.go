package load

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/initiator"
	"petal/target/scsi"
)

var errShortRead = errors.New("load: READ returned GOOD but too little data")

// subject is one disk under load.
type subject struct {
	config      *Config
	url         initiator.URL
	portals     []string // in addition to the one in the URL
	cpu         cpuMeter // of the target; its pid is 0 if the time is not measured
	lun         uint64
	blockLength uint64 // bytes
	first, size uint64 // the region, in bytes
	physical    int    // physical block length, in bytes
	identity    [16]byte
	lanes       []*lane
	verifier    *verifier

	mu         sync.Mutex
	info       Disk
	down       atomic.Int32 // sessions without a connection
	reconnects atomic.Int32
}

// open logs in once, reads the properties of the disk, and determines the region.
func open(ctx context.Context, c *Config, index int) (*subject, error) {
	u, err := initiator.ParseURL(c.URLs[index])
	if err != nil {
		return nil, err
	}
	s := &subject{config: c, url: u, lun: initiator.WireLUN(u.LUN), portals: slices.Clone(c.Options.Portals)}
	if index < len(c.Portals) {
		s.portals = append(s.portals, c.Portals[index]...)
	}
	if index < len(c.PIDs) {
		s.cpu = cpuMeter{pid: c.PIDs[index], kernel: c.KernelThreads}
	}
	if err := s.grow(ctx, 1); err != nil {
		return nil, err
	}
	d, err := initiator.OpenDisk(ctx, s.lanes[0].session)
	if err != nil {
		return nil, err
	}
	if s.info.WriteCache, err = d.WriteCache(ctx); err != nil {
		return nil, err
	}
	inquiry := make([]byte, 96)
	n, err := d.Command(ctx, initiator.Inquiry(uint8(len(inquiry))), nil, inquiry)
	if err != nil {
		return nil, err
	}
	s.info.URL, s.info.Product = u.String(), strings.Join(strings.Fields(string(inquiry[min(n, 8):min(n, 36)])), " ")
	if s.identity, err = identify(ctx, d, inquiry[min(n, 8):min(n, 32)]); err != nil {
		return nil, err
	}
	s.info.BlockSize, s.info.Bytes = d.Capacity.BlockLength, d.Capacity.Blocks*uint64(d.Capacity.BlockLength)
	s.blockLength = uint64(d.Capacity.BlockLength)
	s.physical = int(d.Capacity.BlockLength) << min(d.Capacity.PhysicalExp, 8)
	if err := s.chooseRegion(); err != nil || c.Overwrite || !c.Writes() {
		return s, err
	}
	return s, s.empty(ctx, d)
}

// identify returns a hash of the disk's vendor, product and unit serial number (page 80h). It returns zero
// for a disk without a serial number.
func identify(ctx context.Context, d *initiator.Disk, product []byte) (id [16]byte, err error) {
	const serialPage = 0x80
	page := make([]byte, 255)
	n, err := d.Command(ctx, initiator.InquiryVPD(serialPage, uint8(len(page))), nil, page)
	if _, refused := errors.AsType[*initiator.StatusError](err); refused || err == nil && n <= 4 {
		return id, nil
	}
	sum := sha256.Sum256(append(slices.Clone(product), page[:n]...))
	return [16]byte(sum[:16]), err
}

// maxVerified limits the region that is verified if no size is given.
const maxVerified = 16 << 30

func (s *subject) chooseRegion() error {
	c := s.config
	align := uint64(s.blockLength)
	for _, j := range c.Jobs {
		if uint64(j.BlockSize)%s.blockLength != 0 {
			return configErrorf("job %s: block size %d is not a multiple of %d, the block length of %s", j.Name, j.BlockSize, s.blockLength, s.url)
		}
		align = max(align, uint64(j.BlockSize))
	}
	s.first, s.size = uint64(c.Offset), uint64(c.Size)
	if s.first%s.blockLength != 0 || s.first >= s.info.Bytes {
		return configErrorf("offset %d is not the start of a block of %s, which has %d bytes", s.first, s.url, s.info.Bytes)
	}
	if s.size == 0 {
		s.size = s.info.Bytes - s.first
		if c.Verify {
			s.size = min(s.size, maxVerified)
		}
		s.size -= s.size % align
	}
	if s.size < align || s.size%align != 0 || s.size > s.info.Bytes-s.first {
		return configErrorf("region of %d bytes at %d does not fit %s, which has %d bytes, or is not a multiple of %d",
			s.size, s.first, s.url, s.info.Bytes, align)
	}
	return nil
}

// grow ensures that there are n sessions.
func (s *subject) grow(ctx context.Context, n int) error {
	for len(s.lanes) < n {
		l := &lane{subject: s}
		seed := s.config.Seed + uint64(len(s.lanes))
		l.rng = rand.New(rand.NewPCG(seed, seed^0x9E3779B97F4A7C15))
		o := s.config.Options
		o.Reconnect, o.OnEvent = s.config.Reconnect, s.onEvent
		u := s.url
		u.Host, o.Portals = rotatePortals(append([]string{u.Host}, s.portals...), len(s.lanes))
		session, err := initiator.Dial(ctx, u, o)
		if err != nil {
			return fmt.Errorf("%s: %w", s.url, err)
		}
		l.session = session
		s.lanes = append(s.lanes, l)
	}
	return nil
}

// rotatePortals returns the order in which session n tries the portals, so that the sessions start on
// different ones.
func rotatePortals(all []string, n int) (first string, others []string) {
	n %= len(all)
	return all[n], append(slices.Clone(all[n+1:]), all[:n]...)
}

func (s *subject) onEvent(e initiator.Event) {
	if e.Lost == nil {
		s.down.Add(-1)
		s.reconnects.Add(1)
		return
	}
	s.down.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.verifier != nil {
		s.verifier.model.connectionLost()
	}
}

// verify sets the verifier. It must not be called while a phase is in progress.
func (s *subject) verify(v *verifier) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.verifier = v
}

func (s *subject) fail(sl *slot, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.info.ErrorCount++
	if len(s.info.Errors) < maxErrors {
		status, ok := errors.AsType[*initiator.StatusError](err)
		s.info.Errors = append(s.info.Errors, IOError{
			Time: time.Now(), Command: operationNames[sl.op], LBA: s.lba(sl),
			Blocks: uint32(uint64(sl.length) / s.blockLength), Error: err.Error(),
			noSpace: ok && status.Sense.Key == scsi.KeyDataProtect && status.Sense.Code == scsi.CodeSpaceAllocFailed,
		})
	}
}

// lba returns where a slot's operation begins on the disk.
func (s *subject) lba(sl *slot) uint64 { return (s.first + sl.offset) / s.blockLength }

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// drainTime is how long commands may take at the end of a phase, in addition to the time for
// reconnections.
const drainTime = 60 * time.Second

// begin starts a phase on the given number of sessions, opening more if necessary.
func (s *subject) begin(ctx context.Context, p plan, job Job) (*phase, error) {
	if err := s.grow(ctx, job.Sessions); err != nil {
		return nil, err
	}
	ph := &phase{plan: p, interval: job.interval(), failed: make(chan struct{})}
	for i, l := range s.lanes[:job.Sessions] {
		if err := l.start(ph, i, job.Sessions, job.Depth, job.BlockSize); err != nil {
			return nil, err
		}
	}
	return ph, nil
}

// cancelGrace is how long commands may take to complete once ctx is done.
const cancelGrace = 5 * time.Second

// drain waits until all operations of a phase have completed. If they take longer than limit, it closes the
// sessions, which fails the remaining operations. When ctx is done, the limit is reduced to cancelGrace, or
// to zero if a session is disconnected.
func (s *subject) drain(ctx context.Context, ph *phase, limit time.Duration) error {
	done := make(chan struct{})
	go func() {
		ph.active.Wait()
		close(done)
	}()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	canceled := ctx.Done()
	for {
		select {
		case <-done:
			return ph.failure
		case <-canceled:
			if canceled = nil; s.down.Load() > 0 {
				limit = 0
			} else {
				limit = cancelGrace
			}
			timer.Reset(limit)
		case <-timer.C:
			ph.fail(fmt.Errorf("load: %s: commands did not complete within %v", s.url, limit))
			s.close()
			<-done
			return ph.failure
		}
	}
}

const logoutLimit = time.Second

// close logs out of all sessions, closes those that get no answer, and waits for them to end.
func (s *subject) close() {
	ctx, cancel := context.WithTimeout(context.Background(), logoutLimit)
	defer cancel()
	for _, l := range s.lanes {
		go l.session.Logout(ctx)
	}
	for _, l := range s.lanes {
		<-l.session.Ended()
	}
}

// sweep runs an operation over the whole region and waits for it to finish.
func (s *subject) sweep(ctx context.Context, op operation, show func(done string)) error {
	const depth, step = 8, 256 << 10
	p := &pass{op: op, size: s.size, step: step}
	ph, err := s.begin(ctx, p, Job{Sessions: 1, Depth: depth, BlockSize: step})
	if err != nil {
		return err
	}
	ticker := time.NewTicker(progressEvery)
	defer ticker.Stop()
	done := make(chan error, 1)
	// A pass takes as long as the disk needs. It stops early only if ctx is done or the session ends.
	go func() { done <- s.drain(ctx, ph, 24*time.Hour) }()
	for {
		select {
		case err := <-done:
			return errors.Join(err, ctx.Err())
		case <-ctx.Done():
			ph.stop.Store(true)
			return errors.Join(<-done, ctx.Err())
		case <-ticker.C:
			show(fmt.Sprintf("%3d %%", min(p.position.Load(), p.size)*100/p.size))
		}
	}
}

// sync makes the data in a volatile cache durable, so that none of it is uncertain afterwards.
func (s *subject) sync(ctx context.Context) error {
	if !s.info.WriteCache {
		return nil
	}
	ph, err := s.begin(ctx, &once{op: opSync}, Job{Sessions: 1, Depth: 1, BlockSize: SectorBytes})
	if err != nil {
		return err
	}
	return s.drain(ctx, ph, drainTime+s.config.Reconnect)
}

// report returns the disk's entry in the Result.
func (s *subject) report() Disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.info
	d.Reconnects = int(s.reconnects.Load())
	for _, l := range s.lanes {
		l.mu.Lock()
		d.Retries += l.retries
		if l.stall.Milliseconds > d.LongestStall {
			d.LongestStall, d.Stall = l.stall.Milliseconds, &l.stall
		}
		l.mu.Unlock()
	}
	return d
}
