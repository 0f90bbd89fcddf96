package grey

import (
	"fmt"
	"time"

	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// Symptom is the state of the path from one node to another. Renew carries the numbers. A symptom often causes those with
// lower numbers, so the highest one is reported.
type Symptom uint32

// Sound and delayed accuse no node.
const (
	sound       Symptom = 1 // a probe has found nothing wrong; the figure is bytes per second
	delayed     Symptom = 2 // pings take long or get no answer, for a reason that is not known yet
	unreachable Symptom = 3
	flapping    Symptom = 4
	lossy       Symptom = 5 // the figure is the percentage of lost packets
	slow        Symptom = 6 // the figure is bytes per second
	paused      Symptom = 7 // never sent: a node reports its own pauses
	blocked     Symptom = 8 // the figure is the bytes of data in a packet that does not arrive
)

func symptomOf(f *metapb.Finding) Symptom { return Symptom(f.GetSymptom()) }

// Measurement is the result of a probe. The kernel measures all of it, so it depends little on how busy the nodes' processes are.
type Measurement struct {
	Packet     int  // bytes of data in a full packet
	Blocked    bool // small packets arrive, but full ones do not
	Sent, Lost int  // packets that were sent at a low rate

	Bytes     int           // sent as fast as possible
	Took      time.Duration // for Bytes, without the time spent waiting for either process
	RoundTrip time.Duration // the shortest of the probe, which includes the queues on the path
}

// A path is slow if a MiB takes longer than mibTime plus mibTrips round trips, which TCP's slow start may need. That is
// below 128 Mbit/s for neighbours, and below 27 Mbit/s at a distance of 20 ms.
const (
	mibTime  = 65 * time.Millisecond
	mibTrips = 12
	// tripMax is the longest round trip of a probe that may be a new distance. A longer one is a queue.
	tripMax = 100 * time.Millisecond
)

// Between sites that are at least farFrom apart, a thin link may be all that there is. It is slow only below farRate, which is 2 Mbit/s.
const farFrom, farRate = time.Millisecond, 250_000

// A path is lossy if it loses lossPercent of a probe's packets, and at least lossLeast.
const lossPercent, lossLeast = 5, 3

// busyLossFactor times the lowest sound rate is the traffic above which a link's losses are put down to congestion.
const busyLossFactor = 4

func rateOf(bytes int, took time.Duration) uint64 {
	return uint64(float64(bytes) / max(took, time.Millisecond).Seconds())
}

// soundRate returns the bytes per second that a probe should reach at a distance.
func soundRate(distance time.Duration) uint64 { return rateOf(1<<20, mibTime+mibTrips*distance) }

// slowBelow returns the rate below which the path between two nodes is slow, in bytes per second.
func slowBelow(a, b *layout.Node, distance time.Duration) uint64 {
	switch {
	case a == nil || a.Kind == layout.Witness || b.Kind == layout.Witness: // no data passes
		return 0
	case a.Site != b.Site && distance >= farFrom:
		return min(farRate, soundRate(distance))
	}
	return soundRate(distance)
}

// finding classifies a measurement. The distance is the shortest round trip that the path has ever had, and least is the result of
// slowBelow.
func (m Measurement) finding(distance time.Duration, least uint64) *metapb.Finding {
	rate := rateOf(m.Bytes, m.Took)
	switch {
	case m.Blocked:
		return &metapb.Finding{Symptom: uint32(blocked), Figure: uint64(m.Packet)}
	case m.Lost >= lossLeast && m.Lost*100 >= lossPercent*m.Sent:
		return &metapb.Finding{Symptom: uint32(lossy), Figure: uint64(100 * m.Lost / max(m.Sent, m.Lost)), Busy: busyLossFactor * soundRate(distance)}
	case rate < least && m.Took > max(mibTime+mibTrips*distance, mibTrips*min(m.RoundTrip, tripMax)):
		return &metapb.Finding{Symptom: uint32(slow), Figure: rate, Busy: least}
	case m.Lost >= lossLeast: // too few for a fault, and too many for a comparison
		return &metapb.Finding{Symptom: uint32(delayed)}
	}
	return &metapb.Finding{Symptom: uint32(sound), Figure: rate}
}

// describe returns what is wrong with a node as a clause, and what an administrator should do. The names are those of the
// nodes at the other ends of its bad paths.
func describe(symptom Symptom, figure uint64, names []string) (clause, advice string) {
	others := phrase.Some(names)
	switch symptom {
	case blocked:
		return fmt.Sprintf("small packets pass between it and %s, but packets with %s bytes of data do not", others, phrase.Number(figure)),
			"give the nodes and the switches between them the same MTU; `ip link` shows it"
	case paused:
		return "its process keeps pausing",
			"look for swapping, a CPU quota or an overloaded hypervisor on that machine; `vmstat 1` shows swapping and stolen time"
	case slow:
		return fmt.Sprintf("its network carries only about %s Mbit/s to %s", phrase.Number(max(1, (figure*8+5e5)/1e6)), others),
			"check its cable and its switch port; `ethtool DEVICE` shows the speed of the link"
	case lossy:
		return fmt.Sprintf("about %d%% of the packets between it and %s are lost", figure, others),
			"check its cable and its switch port; `ip -s link` shows the errors of each interface"
	case flapping:
		return "its connection to " + others + " is interrupted again and again",
			"check its cable and its switch port; `journalctl --dmesg` shows when the link went down"
	}
	return "it and " + others + " cannot reach each other", "check the routes and the firewalls between these nodes; `petal status doctor` tests them"
}
