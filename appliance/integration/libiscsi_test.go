package integration

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"petal/target/initiator/load"
	"petal/tools/testenv"
)

const libiscsiDiskSize = 64 << 20

// libiscsiJobs returns what one session does in each job of appliance/benchtab. It adds two deeper queues of large writes,
// with which libiscsi nearly always has data to send.
func libiscsiJobs() []load.Job {
	jobs := append(load.StandardJobs(),
		load.Job{BlockSize: 1 << 20, Depth: 4, ReadPercent: 100},
		load.Job{BlockSize: 64 << 10, Depth: 32},
		load.Job{BlockSize: 1 << 20, Depth: 8, Sequential: true},
		load.Job{BlockSize: 1 << 20, Depth: 32, ReadPercent: 30})
	for _, reads := range []int{100, 0} {
		jobs = append(jobs,
			load.Job{BlockSize: 4 << 10, Depth: 4, ReadPercent: reads},
			load.Job{BlockSize: 4 << 10, Depth: 128, ReadPercent: reads},
			load.Job{BlockSize: 64 << 10, Depth: 1, ReadPercent: reads})
	}
	return jobs
}

// withEachJob runs a job in one session of a program, and checks that the node sees no second login. The jobs share the time until a deadline.
func withEachJob(t *testing.T, until time.Time, runJob func(t *testing.T, d *demo, j load.Job, length time.Duration)) {
	d := startDemo(t, t.TempDir(), "--size", fmt.Sprint(libiscsiDiskSize))
	logins := func() int { return strings.Count(d.log(), "session started") }
	jobs := libiscsiJobs()
	share := time.Until(until) / time.Duration(len(jobs))
	for _, j := range jobs {
		t.Run(strings.ReplaceAll(j.Describe(), "/", ":"), func(t *testing.T) {
			short := 100 * time.Millisecond
			if j.BlockSize > 256<<10 && j.ReadPercent < 100 { // only these writes need an R2T
				short = 2 * time.Second
			}
			before := logins()
			runJob(t, d, j, max(testenv.Scale(short, 10*short), share))
			if n := logins() - before; n != 1 {
				t.Errorf("%d logins", n)
			}
		})
	}
}

// TestFioStaysLoggedIn checks that fio runs every job without a new login. libiscsi before 1.20 drops its connection if it
// gets a ping while it has data to send.
func TestFioStaysLoggedIn(t *testing.T) {
	testenv.Long(t)
	fio := testenv.Need(t, testenv.Fio)
	withEachJob(t, testenv.Search(t, 10), func(t *testing.T, d *demo, j load.Job, length time.Duration) {
		pattern := "randrw"
		if j.Sequential {
			pattern = "rw"
		}
		must(t, runLimit, fio, "--name=job", "--thread", "--ioengine=libiscsi", "--filename="+strings.ReplaceAll(d.url, ":", `\:`),
			"--rw="+pattern, fmt.Sprint("--rwmixread=", j.ReadPercent), fmt.Sprint("--bs=", j.BlockSize), fmt.Sprint("--iodepth=", j.Depth),
			"--time_based", fmt.Sprintf("--runtime=%dms", length.Milliseconds()))
	})
}

// TestQEMUStaysLoggedIn is like TestFioStaysLoggedIn. It uses qemu-io, because qemu-img bench can neither mix reads with writes
// nor run for a given time.
func TestQEMUStaysLoggedIn(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	withEachJob(t, testenv.Search(t, 10), func(t *testing.T, d *demo, j load.Job, length time.Duration) {
		var out strings.Builder
		commands, feed, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		unix.FcntlInt(feed.Fd(), unix.F_SETPIPE_SZ, 4096) // or the commands in the pipe would prolong the job
		cmd := command(t, "qemu-io", "-f", "raw", "-t", "none", d.url)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = commands, &out, &out
		if err := errors.Join(cmd.Start(), commands.Close()); err != nil {
			t.Fatal(err)
		}
		err = errors.Join(feedQEMU(feed, j, length), feed.Close(), cmd.Wait())
		if said := strings.TrimSpace(strings.ReplaceAll(out.String(), "qemu-io> ", "")); err != nil || said != "" {
			t.Errorf("qemu-io: %v\n%s", err, ends(said))
		}
	})
}

// feedQEMU writes the commands of a job for the given time, in batches of the job's depth.
func feedQEMU(w io.Writer, j load.Job, length time.Duration) error {
	random, blocks, block := rand.New(rand.NewPCG(1, 2)), libiscsiDiskSize/j.BlockSize, 0
	for began := time.Now(); time.Since(began) < length; {
		var batch strings.Builder
		for range j.Depth {
			verb := "aio_write"
			if random.IntN(100) < j.ReadPercent {
				verb = "aio_read"
			}
			block = (block + 1) % blocks
			if !j.Sequential {
				block = random.IntN(blocks)
			}
			fmt.Fprintf(&batch, "%s -q %d %d\n", verb, block*j.BlockSize, j.BlockSize)
		}
		if _, err := io.WriteString(w, batch.String()+"aio_flush\n"); err != nil {
			return err
		}
	}
	return nil
}

// TestQEMUOnSlowLink checks that QEMU stays logged in if its data waits for the link, and so is late proof of its presence.
func TestQEMUOnSlowLink(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.QEMU)
	d := startDemo(t, t.TempDir(), "--size", fmt.Sprint(libiscsiDiskSize))
	before := strings.Count(d.log(), "session started")
	url := strings.Replace(d.url, d.portal(1), relayWith(t, "127.0.0.1", d.portal(1), slowLink), 1)
	must(t, runLimit, "qemu-img", "bench", "-f", "raw", "-t", "none", "-w", "-c", "64", "-d", "64", "-s", "1M", url)
	if n := strings.Count(d.log(), "session started") - before; n != 1 {
		t.Errorf("%d logins", n)
	}
}

// slowLink forwards at most 16 MB/s.
func slowLink(to io.Writer, from io.Reader) {
	const piece = 64 << 10
	from.(*net.TCPConn).SetReadBuffer(4 * piece)
	for range time.Tick(4 * time.Millisecond) {
		if _, err := io.CopyN(to, from, piece); err != nil {
			return
		}
	}
}
