package sim

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/tools/testenv"
)

var (
	mutationFlag = flag.String("mutations", "", "look for these deliberate bugs, names with commas, or all")
	mutationTime = flag.Duration("mutationtime", 3*time.Minute, "how long to look for each")
)

// mutation is a deliberate bug, which replaces old by new in one file. Some enable the faults that package
// link has for package explore.
type mutation struct {
	name string
	// R1 to R14, B (barriers) or F (changes of members) of docs/internals/protocol.md; D.4 (journal) or D.5
	// (checksums) of docs/internals/storage.md
	rule string
	file string // below the module's root
	old  string // occurs once
	new  string
}

// brokenRule enables one of the faults of package link.
func brokenRule(name, rule, fault string) mutation {
	return mutation{name, rule, "cluster/link/faults.go", "return m.o.Fault&f != 0", "return f == " + fault}
}

// Bugs that need several rare events together, such as a takeover without marks, are left to package explore,
// which always finds them.
var mutations = []mutation{
	{"ack-before-members", "R2", "cluster/link/questions.go", "if b.have[k.First()].Before(s.rec.Stamp) {", "if false {"},
	brokenRule("read-in-doubt", "R4", "FaultReadInDoubt"),
	brokenRule("drop-in-doubt", "R7", "FaultDropInDoubt"),
	brokenRule("any-ver", "R1", "FaultAnyVer"),
	brokenRule("marks-dropped-early", "R9", "FaultDropMarksEarly"),
	brokenRule("head-wins", "R10", "FaultHeadWins"),
	brokenRule("no-exchange", "R10", "FaultNoExchange"),
	{"no-dedupe", "R12", "cluster/replica/history.go", "	_, done = h.opIndex[id]\n", "	done = false\n"},
	{"missing-reads-as-zeros", "R9", "cluster/brick/find.go", "	op.Missing = at.ofKind(placeMissing) & all\n", "	_ = all\n"},
	{"no-checksum-on-read", "D.5", "cluster/brick/fetch.go", "if e != nil || blockSum(to.block(i)) != at[i].sum {",
		"if e != nil || blockSum(to.block(i)) != at[i].sum && e != nil {"},
	{"exclusion-before-the-lease-ends", "R6", "cluster/consensus/leader.go", "g.lastHeard(id)+g.cfg.Times.Guard\n", "g.lastHeard(id)+g.cfg.Times.Guard/20\n"},
	{"barrier-without-members", "B", "cluster/barrier/barrier.go", "range s.LinksIn(s.Family(d.Family).GMap) {", "range []placement.LinkID(nil) {"},
	{"barrier-does-not-wait", "B", "cluster/replica/barrier.go", "		if b.left > 0 && l.m.State() == link.Open {\n", "		if false {\n"},
	{"preempted-keeps-vver", "Hosts", "cluster/meta/disks/applydisks.go", "	if c.Revokes {\n", "	if false {\n"},
	{"repeated-without-barrier", "Hosts", "cluster/reservations.go", "return d == nil || r.barrierDone.Load() >= d.Revoked", "return true || d == nil"},
	{"busy-without-cancel", "Hosts", "cluster/volume/retry.go", "	if !p.inDoubt {\n		p.end(err)", "	if true {\n		p.end(err)"},
	{"cut-without-hold", "Cuts", "cluster/replica/do.go", "	case t.d.readsHeld || op.Kind != Read && (t.d.held || t.d.hidesWrites(op.Key)):\n",
		"	case false:\n"},
	{"copied-while-read", "Cuts", "cluster/replica/do.go", "	case t.d.readsHeld || op.Kind != Read && (t.d.held || t.d.hidesWrites(op.Key)):\n",
		"	case op.Kind != Read && (t.d.held || t.d.hidesWrites(op.Key)):\n"},
	{"reads-while-behind-a-cut", "Cuts", "cluster/replica/view.go", "return f.seen.Load() >= uint32(f.next) }", "return false }"},
	{"merged-before-it-is-written", "Cuts", "cluster/snapshot/merge.go", "if len(p.found) == 0 && p.next <= x.at {", "if true {"},
	{"merged-despite-an-error", "Jobs", "cluster/snapshot/merge.go", "		err := do(t, runs[i])\n", "		_ = do(t, runs[i])\n		var err error\n"},
	{"copy-misses-the-last-changes", "Jobs", "cluster/snapshot/copy.go", "d, pass-1)", "d, pass)"},
	{"schedule-keeps-too-few", "Jobs", "cluster/snapshot/retention.go", "max(1, keep.Last)", "1"},
	{"erased-before-it-is-moved", "Cuts", "cluster/snapshot/merge.go", "	if !x.sealed {\n", "	if x.sealed = false; false {\n"},
	{"dropped-before-it-is-moved", "Cuts", "cluster/brick/move.go", "wait := g.epochs[epoch].all > 0", "wait := false"},
	{"erased-but-not-covered", "Cuts", "cluster/brick/covered.go", "return has[len(over)] & above[len(over)], err", "return has[len(over)], err"},
	{"source-was-written", "References", "cluster/snapshot/references.go", "		case !same:\n", "		case false:\n"},
	{"referred-without-barrier", "References", "cluster/snapshot/references.go", "x.m.c.Barriers.Raise(s, []meta.ID{x.disk},",
		"x.m.c.Barriers.Raise(s, []meta.ID{{}},"},
	{"referred-without-second-look", "References", "cluster/snapshot/references.go", "x.done(blank && d != nil", "x.done(d != nil"},
	{"ended-before-it-is-written", "References", "cluster/snapshot/merge.go", "r.Ending && c < r.End &&", "r.Ending && c < r.End-1 &&"},
	{"reference-is-no-change", "References", "cluster/replica/mapped.go", "	if epoch&Written != 0 {\n", "	if true {\n"},
	{"flush-stays-on-its-node", "WriteBack", "cluster/volume/flush.go", "	x := &v.state.Load().caches\n", "	x := &caches{}\n"},
	{"spread-disk-is-cached", "WriteBack", "cluster/volume/flush.go", "now.here = r.cacher == c.self", "now.here = true"},
	{"flush-ignores-silence", "WriteBack", "cluster/volume/flush.go", "	case status == wire.OK:\n",
		"	case status == wire.OK || status == wire.NotReady:\n"},
	{"zero-outlives-its-path", "Paths", "cluster/volume/zero.go", "	if z.renew == nil {", "	if true {"},
	{"silence-is-proof", "Paths", "target/lun/presence.go", "	age = p.ageAt(now)\n", "	age = 0\n"},
	{"revoked-but-resent", "B", "cluster/volume/chunkop.go", "	if st.revoked > p.VVer {", "	if false {"},
	{"failed-journal-write-counts", "D.4", "journal/commit.go", "	if c.err != nil {\n		j.fail(c.err)", "	if false {\n		j.fail(c.err)"},
	{"failed-destage-write-counts", "D.4", "cluster/brick/workers.go", "b.writeMany); err != nil {", "b.writeMany); err != nil && false {"},
	{"failed-destage-sync-counts", "D.4", "cluster/brick/workers.go", "err := extent.SyncAll(d.dirty)", "err := extent.SyncAll(d.dirty)\n	err = nil"},
	{"failed-map-flush-counts", "D.4", "cluster/brick/destage.go", "b.pmap.Flush(b.stop); err != nil {", "b.pmap.Flush(b.stop); err != nil && false {"},
	{"replaced-disk-counts", "R14", "cluster/meta/layout/applystart.go", "	case !c.HasWitness || node.Kind == Witness:\n", "	case true:\n"},
	{"moved-data-stays", "F", "cluster/replica/discard.go", "v.version(id) > marks[id].Ver {", "v.version(id) < marks[id].Ver {"},
	{"forgotten-with-the-journal", "R12", "cluster/brick/doneops.go", "	if len(d.list) == 0 {\n		if !d.saved", "	if true {\n		if !d.saved"},
	{"seal-ignores-the-watch", "Parity", "cluster/replica/head.go", "seals.Mask &^= w.written[key]; ", ""},
	{"watch-ignores-what-is-in-flight", "Parity", "cluster/replica/head.go", "			w.add(t.rec)\n", ""},
	{"sealed-though-a-put-failed", "Parity", "cluster/keeper/seal.go", "^shard.Holders(0) }, labels...); err != nil {",
		"^shard.Holders(0) }, labels...); err == job.ErrInterrupted {"},
	{"put-answered-before-durable", "Parity", "cluster/shard/store.go", "		r.inTurn(len(records), part, then)\n",
		"		r.end(nil)\n		r.inTurn(len(records), part, then)\n"},
	{"seal-number-reused", "Parity", "cluster/keeper/seal.go", "placement.MaxSealCount) + 1", "placement.MaxSealCount+1) % 8"},
	{"collected-while-named", "Parity", "cluster/keeper/tally.go", "range g.seals() {", "range g[:1].seals() {"},
	{"former-heads-shards-stay", "Parity", "cluster/keeper/tally.go", "<= t.head.Ver", "== t.head.Ver"},
	{"collected-while-filling", "Parity", "cluster/keeper/tally.go", "t.head.MissesForGood()", "true"},
	{"moved-while-filling", "Parity", "cluster/keeper/tally.go", "false, ^shard.Holders(0),", "false, t.waits,"},
	{"moved-without-shards", "Parity", "cluster/keeper/tally.go", "	t.fail(failed, err)\n", "	_ = failed\n"},
	{"moved-shards-stay", "Parity", "cluster/upkeep.go", " || s.ShardsChanged(&old.Layout)", ""},
	{"lost-while-a-place-is-away", "Parity", "cluster/shard/gather.go", "x.Sure = x.asked == x.answered", "x.Sure = true"},
	{"scrub-ignores-writes", "Scrub", "cluster/keeper/scrub.go", ":= x.watched(f, look)\n	if err == nil &&", ":= look()\n	if false &&"},
	{"scrub-leaves-parity-out", "Scrub", "cluster/keeper/scrubshards.go", "			if c.Bad != 0 {", "			if c.Bad != 0 && i < x.K {"},
	{"unreadable-block-is-freed", "Outages", "cluster/brick/starved.go", "x.leaveInPlace(b)", "_ = x"},
	{"unreadable-record-is-destaged", "Outages", "cluster/brick/unreadable.go", "if x.cause == nil || lasted", "if true || lasted"},
	{"unreadable-extent-counts", "Outages", "cluster/brick/replay.go", "if unread != nil &&", "if false &&"},
	{"unreadable-header-is-lost", "Outages", "journal/gone.go", "if a.Unreadable > 0 &&", "if false &&"},
	{"filled-despite-read-errors", "Outages", "cluster/replica/backfill.go", "; passing {", "; false {"},
	{"moved-despite-read-errors", "Outages", "cluster/keeper/tally.go", "Passing(t.driveFailed,", "Passing(false,"},
	{"scrub-believes-read-errors", "Outages", "cluster/keeper/scrub.go", "&& x.driveFailed &&", "&& false &&"},
	{"copied-despite-read-errors", "Outages", "cluster/replica/blockreader.go", "|| x.fetched.DriveFailed {", "|| false {"},
	{"created-in-any-class", "Classes", "cluster/meta/layout/deal.go", "	bricks := v.BricksIn(class)\n", "	bricks := v.AllBricks()\n"},
	{"planned-in-any-class", "Classes", "placement/class.go", "return r.Class != class", "return r.Class != class && false"},
}

// jobFaults interrupt copies, merges and schedules.
const jobFaults = Snapshots | Schedules | Kill | Pause | Reset | Isolate | CutData | LossyRaft

const simulator = "cluster/sim"

// foundBy names the tests, as PACKAGE.TEST, for the bugs that random seeds are unlikely to trigger.
var foundBy = map[string]string{
	"collected-while-filling":    "cluster/sim.TestHeadMissesSeals",
	"moved-while-filling":        "cluster/sim.TestHeadMissesSeals",
	"moved-despite-read-errors":  "cluster/sim.TestShardsWaitForDrives",
	"moved-shards-stay":          "cluster/sim.TestEachStep",
	"moved-without-shards":       "cluster/sim.TestMoveWaitsForPuts",
	"lost-while-a-place-is-away": "cluster/sim.TestTooManyPlacesAway",
	"sealed-though-a-put-failed": "cluster/sim.TestSealWaitsForPuts",

	"any-ver":                         "cluster/link.TestOtherVersionsCountForNothing",
	"drop-in-doubt":                   "cluster/link.TestTranscripts",
	"head-wins":                       "cluster/replica.TestLostRecordsComeBack",
	"moved-data-stays":                "cluster/replica.TestDroppedWhileDown",
	"forgotten-with-the-journal":      "cluster/replica.TestResendAfterAllRestartedIsKnown",
	"exclusion-before-the-lease-ends": "cluster/consensus.TestLeaseEndsBeforeExclusion",
	"planned-in-any-class":            "cluster/meta/control.TestDataStaysInItsClass",
	"unreadable-header-is-lost":       "journal.TestReadErrorAtOpenLosesNothing",
	"unreadable-block-is-freed":       "cluster/brick.TestUnreadableBlocksStayInPlace",
	"dropped-before-it-is-moved":      "cluster/brick.TestMoveModel",
	"no-checksum-on-read":             "cluster/brick.TestFlippedBit",
	"failed-destage-sync-counts":      "cluster/brick.TestFailedWriteIsPermanent",
	"failed-destage-write-counts":     "cluster/brick.TestOneWorkerFails",
	"seal-number-reused":              "cluster.TestSealedSnapshots",
	"scrub-ignores-writes":            "cluster.TestScrubUnderWrites",
	"scrub-leaves-parity-out":         "cluster.TestScrubOfShards",
	"filled-despite-read-errors":      "cluster.TestPassingReadErrors",
	"copied-despite-read-errors":      "cluster.TestPassingReadErrors",
	"merged-despite-an-error":         "cluster.TestMergeWaitsForAGoodCopy",
	"copied-while-read":               "cluster.TestReadsWaitForACut",
	"reads-while-behind-a-cut":        "cluster.TestReadBehindACut",
}

// workloads gives the simulator's flags for the bugs that need a certain workload, by their names or their rules.
var workloads = map[string]string{
	"failed-map-flush-counts":         "-faults=map-error,kill,power-cut",
	"replaced-disk-counts":            "-faults=dead-disk,kill",
	"watch-ignores-what-is-in-flight": "-parity -faults=slow-edge,slow-disk",

	"Parity":     "-parity",
	"Scrub":      "-parity",
	"WriteBack":  "-writeback",
	"Paths":      "-paths",
	"Outages":    "-outages",
	"Classes":    "-classes",
	"Hosts":      "-faults=" + hostFaults.String(), // without Revoke, whose guarantee the clients check
	"Jobs":       "-faults=" + jobFaults.String(),
	"References": "-faults=" + referenceFaults.String(),
}

// TestMutationsApply checks that each mutation still matches exactly one place in a function.
func TestMutationsApply(t *testing.T) {
	if _, err := plant(mutations); err != nil {
		t.Error(err)
	}
}

// TestMutations checks that the simulator finds each bug within -mutationtime, or that its test in foundBy fails. It tries the bugs that
// -mutations names. In make soak it tries all in a random order, and skips those for which no time is left.
func TestMutations(t *testing.T) {
	if *mutationFlag == "" && !testenv.Soaking() {
		t.Skip(testenv.Elsewhere + "make soak, unless -mutations names some")
	}
	until, chosen := testenv.Search(t, 120), slices.Clone(mutations)
	if names := strings.Split(*mutationFlag, ","); *mutationFlag != "" && *mutationFlag != "all" {
		chosen = slices.DeleteFunc(chosen, func(m mutation) bool { return !slices.Contains(names, m.name) })
		if len(chosen) != len(names) {
			t.Fatalf("only %d of %q are names of mutations", len(chosen), names)
		}
	}
	programs := map[string]mutant{simulator: buildMutant(t, simulator)}
	programs[simulator].wantPass(t, "TestFreshSeeds")
	for _, i := range rand.Perm(len(chosen)) {
		late := testenv.Soaking() && time.Now().After(until)
		pkg, test, named := strings.Cut(cmp.Or(foundBy[chosen[i].name], simulator), ".")
		if _, built := programs[pkg]; !built && !late {
			programs[pkg] = buildMutant(t, pkg)
		}
		t.Run(chosen[i].name, func(t *testing.T) {
			switch {
			case late:
				t.Skip("SOAKTIME leaves no time for this mutation")
			case named:
				programs[pkg].wantPass(t, test)
				chosen[i].find(t, programs[pkg], test)
			default:
				chosen[i].find(t, programs[pkg], "TestFreshSeeds", chosen[i].searchFlags()...)
			}
		})
	}
}

// searchFlags returns the simulator's flags for a search. Its seeds are fixed, so that a miss can be repeated, also with more time.
func (m *mutation) searchFlags() []string {
	return append(strings.Fields(cmp.Or(workloads[m.name], workloads[m.rule])), "-first=9100000", "-simtime="+mutationTime.String())
}

// wantPass checks that a test passes without a bug.
func (m mutant) wantPass(t *testing.T, test string) {
	out, err := m.command("", "-test.v", "-test.run=^"+test+"$").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+test) {
		t.Fatalf("%s does not pass without a bug: %v\n%s", test, err, out)
	}
}

// find checks that a test fails while the bug is enabled. A test that hangs has not found it.
func (m *mutation) find(t *testing.T, program mutant, test string, flags ...string) {
	cmd := program.command(m.name, append(flags, "-test.run=^"+test+"$", "-test.timeout="+(2**mutationTime).String())...)
	out, err := cmd.CombinedOutput()
	_, failure, found := strings.Cut(string(out), "--- FAIL: "+test)
	if !found {
		t.Fatalf("%s: %s has not found the bug (error: %v):\n%.2000s", m.rule, test, err, out)
	}
	used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	t.Logf("%s, found by %s in %v of CPU time %s%.400s", m.rule, test, used.Round(time.Second), runsOf.Find(out), failure)
}

// runsOf finds the number of runs in the output of TestFreshSeeds.
var runsOf = regexp.MustCompile(`\d+ runs, \S+ simulated`)
