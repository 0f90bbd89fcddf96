package integration

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/tools/testenv"
)

// The model test mixes the features of petal at random, and compares every disk and snapshot with a shadow in memory.
//
//	model_test.go          the tables of operations and phases, and the run
//	modelshadow_test.go    the shadows, and how an operation chooses among them
//	modelcluster_test.go   the two clusters, and the commands that are sent to them
//	modelhost_test.go      operations of hosts
//	modelflush_test.go     flushes of write-back disks before a crash
//	modelpaths_test.go     commands whose host loses its path or its disk
//	modelrelay_test.go     the network of the nodes and of those hosts
//	modeldisks_test.go     operations on disks and snapshots
//	modelclasses_test.go   operations on classes
//	modellocks_test.go     operations on locks
//	modeltransfer_test.go  operations that move contents out of a cluster and into one
//	modeltrash_test.go     operations on the trash
//	modelbackup_test.go    backups
//	modelpolicies_test.go  policies
//	modelrestore_test.go   restores to a disk
//	modelfaults_test.go    the conditions under which the operations run
//	modeldrives_test.go    the condition in which drives fail for a while
//	modelcheck_test.go     the checks after a phase and at the end
//
// The choice of a step depends only on the seed and the shadows, never on timing. So a seed always gives the same steps.

// modelOp is one kind of operation.
type modelOp struct {
	name string
	// weight is its share of the random steps. 0 is for operations that wait for seconds: the short run performs them once,
	// and the soak gives them the weight 1.
	weight int
	// run performs the operation, checks the answer, and updates the shadows. It returns false, and changes nothing, if no
	// disk or snapshot is suitable at present.
	run func(*modelRun) bool
}

var modelOps = []modelOp{
	{"write", 30, opWrite},
	{"write same", 3, opWriteSame},
	{"unmap", 10, opUnmap},
	{"read", 6, opRead},
	{"extended copy", 5, opExtendedCopy},
	{"copy by token", 5, opCopyByToken},
	{"copy by map", 4, opCopyByMap},
	{"delete the sources of copies by map", 2, opDeleteSources},

	{"disk create", 3, opCreateDisk},
	{"disk delete", 5, opDeleteDisk},
	{"disk rename", 1, opRename},
	{"disk resize", 3, opGrow},
	{"disk resize --shrink", 3, opShrink},
	{"disk copy", 0, opCopy},
	{"disk copy --no-wait", 3, opCopyNoWait},
	{"disk copy, given up", 1, opGiveUpCopy},
	{"disk flatten", 3, opFlatten},
	{"disk set --scheme", 2, opSetScheme},
	{"disk seal", 2, opSeal},

	{"disk create --class", 1, opCreateInClass},
	{"disk create --sealed-class", 1, opCreateTiered},
	{"disk set --class", 1, opSetClass},
	{"class rename", 1, opRenameClass},

	{"snapshot create", 10, opSnapshot},
	{"snapshot create of two disks", 2, opSnapshotTwo},
	{"snapshot delete", 10, opDeleteSnapshot},
	{"snapshot clone", 4, opClone},
	{"snapshot export", 1, opExportSnapshot},
	{"snapshot rollback", 3, opRollback},
	{"snapshot rollback --keep-as", 2, opRollbackKeeping},
	{"snapshot diff", 4, opDiff},
	{"snapshot schedule", 0, opSchedule},
	{"snapshot lock", 0, opLock},

	{"trash restore of a deleted disk", 2, opRestoreDeleted},
	{"trash restore after a rollback or shrink", 2, opRestoreEarlier},
	{"trash empty", 1, opEmptyTrash},

	{"disk import of a file", 1, opImportFile},
	{"disk import of a LUN", 1, opImportLUN},
	{"disk export", 2, opExport},
	{"disk export and import as qcow2", 1, opThroughQcow2},
	{"snapshot send and receive", 2, opSendWhole},
	{"snapshot send --since and receive", 3, opSendChanges},
	{"replicate set", 3, opReplicate},
	{"replicate now", 1, opReplicateNow},
	{"replicate takeover", 1, opTakeOver},
	{"replicate yield", 0, opFailBack},
	{"replicate delete", 0, opEndReplication},
	{"backup and restore", 0, opBackUp},
	{"policy", 0, opPolicy},
	{"backup restore to a disk", 0, opRestore},

	{"fill the bricks again", 10, opFillAgain},
	{"disk import on full bricks", 2, opImportOnFull},
	{"disk copy on full bricks", 2, opCopyOnFull},

	{"refused: write to a read-only disk", 1, opRefuseWrite},
	{"refused: a new disk on clear bricks", 1, opRequireEncryption},
	{"refused: copy that overlaps", 1, opRefuseOverlap},
	{"refused: token shorter than the range", 1, opRefuseShortToken},
	{"refused: export of a lost block", 1, opRefuseExportOfLoss},
	{"refused: delete a disk with snapshots", 1, opRefuseDelete},
	{"refused: rollback of a disk in use", 1, opRefuseRollbackInUse},
	{"refused: delete the base of a replication", 1, opRefuseDeleteBase},
	{"refused: resize a replica", 1, opRefuseResizeReplica},
	{"refused: rename beyond a quota", 1, opRefuseOverQuota},
}

// modelPreparations names, for operations that need the result of another, the operations that can produce it.
var modelPreparations = map[string][]string{
	"delete the sources of copies by map":       {"copy by map"},
	"disk flatten":                              {"snapshot clone"},
	"disk seal":                                 {"disk create", "disk set --scheme"},
	"snapshot send --since and receive":         {"snapshot send and receive"},
	"replicate now":                             {"replicate set", "replicate yield"},
	"replicate takeover":                        {"replicate set", "replicate yield"},
	"replicate yield":                           {"replicate takeover", "replicate set"},
	"refused: delete the base of a replication": {"replicate set", "replicate yield"},
	"refused: resize a replica":                 {"replicate set", "replicate yield"},
}

// modelChances names, for some conditions, the operations that may be impossible without them. They are the first steps of
// the condition, unless they have been performed before.
var modelChances = map[string][]string{
	whileFull.name:   {"disk import on full bricks", "disk copy on full bricks", "fill the bricks again"},
	whileRotten.name: {"refused: export of a lost block"},
}

// modelCondition is a state of the first cluster under which operations run. Both functions may be nil.
type modelCondition struct {
	name       string
	begin, end func(*modelRun)
}

var (
	whileCalm       = modelCondition{name: "calm"}
	afterPowerCut   = modelCondition{"after a power cut", cutPower, nil}
	whileDead       = modelCondition{"a node is dead", killNode, reviveNode}
	afterJoin       = modelCondition{"a node has joined", joinNode, nil}
	whileDraining   = modelCondition{"a node is drained", drainNode, removeDrainedNode}
	whileLost       = modelCondition{"a node is lost for good", loseNode, removeDrainedNode}
	whileRotten     = modelCondition{"blocks have rotted", rotBlocks, repairRot}
	whileNearlyFull = modelCondition{"the bricks are nearly full", fillNearly, deleteFiller}
	whileFull       = modelCondition{"the bricks are full", fillCompletely, discardFiller}
)

// A phase starts its conditions one after the other, with random steps after each, and ends them in reverse
// order. A phase that starts without a fault has copies and merges in progress when its next condition
// starts.
var (
	modelPhases = [][]modelCondition{
		{whileCalm, afterPowerCut, whileDead},
		{whileCalm, afterJoin, whileDraining},
		{whileRotten},
		{whileNearlyFull, whileFull},
	}
	modelSoakPhases = [][]modelCondition{
		{whileNearlyFull, whileDead},
		{whileNearlyFull, whileFull, afterPowerCut},
		{afterJoin, whileDraining, whileDead},
		{afterJoin, whileLost},
		{afterReadErrors, afterPowerCut},
	}
)

const (
	modelSeed      = 1  // of the short run
	modelSteps     = 25 // for each condition
	modelSoakSteps = 80
	modelExtra     = 10 // the most calm phases that are added until every operation has been performed
)

// A trial brings its own disks and faults, and needs a healthy cluster. The short run performs each after the last phase, and
// the soak also performs one after every phase.
type modelTrial struct {
	name string
	run  func(*modelRun)
}

var modelTrials = []modelTrial{{"flush", flushElsewhere}, {"paths", losePaths}}

var modelOnly = flag.String("trial", "", "of TestModel: perform only the trial with this name")

// modelRun is one run: two clusters, and the shadows of what they hold.
type modelRun struct {
	t         *testing.T
	rng       *rand.Rand
	soak      bool
	dir       string // for images, streams and tokens
	artifacts string // for the logs of the nodes

	home  *modelSite // three or four nodes, to which the conditions apply
	far   *modelSite // one node
	disks []*shadowDisk
	pairs []*shadowPair
	vault *vault // nil until the first backup

	secondClass string // the present name of the class of the second bricks
	modelFaults
	interruptions atomic.Int64 // counts when sessions lose their connections or get them back

	step       int
	names      int            // given so far
	performed  map[string]int // by the name of the operation
	excess     int            // disks and snapshots that the present operation may make beyond the limits
	referenced bool           // a copy is known to have been made by map
	began      time.Time
	log        strings.Builder
}

// TestModel runs one fixed seed. In make soak it runs fresh seeds, with more phases and steps. With
// -seed it runs that seed only, and prints each step immediately; PETAL_LEVEL=long then selects the longer form.
func TestModel(t *testing.T) {
	testenv.CI(t)
	testenv.Need(t, testenv.QEMU)
	seed := cmp.Or(*soakSeed, modelSeed)
	soak := testenv.Soaking() || testenv.Full() && *soakSeed != 0
	for until := testenv.Search(t, 40); ; {
		if *soakSeed == 0 && testenv.Soaking() {
			seed = uint64(time.Now().UnixNano())
		}
		passed := t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) { runModel(t, seed, soak) })
		if !passed || *soakSeed != 0 || time.Now().After(until) {
			return
		}
	}
}

func runModel(t *testing.T, seed uint64, soak bool) {
	m := &modelRun{t: t, rng: rand.New(rand.NewPCG(seed, seed)), soak: soak, dir: t.TempDir(), performed: map[string]int{}, began: time.Now()}
	m.room, m.artifacts, m.secondClass = math.MaxInt, t.ArtifactDir(), "hdd"
	defer func() {
		m.killAll()
		if t.Failed() {
			level := testenv.LevelCI
			if soak {
				level = testenv.LevelLong
			}
			t.Logf("the steps:\n%sTo repeat them: PETAL_LEVEL=%s go test ./appliance/integration -v -timeout 0 -run 'TestModel$' -args -seed %d",
				&m.log, level, seed)
		}
	}()
	m.startSites()
	if *modelOnly != "" {
		at := slices.IndexFunc(modelTrials, func(x modelTrial) bool { return x.name == *modelOnly })
		if at < 0 {
			m.fatalf("there is no trial %q", *modelOnly)
		}
		m.trials(modelTrials[at])
		return
	}

	phases := slices.Clone(modelPhases)
	if soak {
		phases = slices.Concat(modelPhases, modelPhases, modelSoakPhases)
	}
	m.rng.Shuffle(len(phases), func(i, j int) { phases[i], phases[j] = phases[j], phases[i] })
	m.steps() // so that the first condition has disks to act on
	for _, conditions := range phases {
		if m.phase(conditions...); soak {
			m.trials(modelTrials[m.rng.IntN(len(modelTrials))])
		}
	}
	for i := 0; i < modelExtra && len(m.unperformed()) > 0; i++ {
		m.phase(whileCalm)
	}
	if missing := m.unperformed(); len(missing) > 0 && !soak {
		t.Errorf("the operation %q was never possible; add what it needs to modelPreparations or modelChances", missing[0].name)
	}
	m.trials(modelTrials...)
	m.deleteEverything()
	m.logf("the run has ended")
	t.Logf("%d steps of %d kinds", m.step, len(m.performed))
}

func (m *modelRun) phase(conditions ...modelCondition) {
	for _, c := range conditions {
		m.logf("=== begins: %s", c.name)
		if c.begin != nil {
			c.begin(m)
		}
		m.steps(modelChances[c.name]...)
	}
	ended := false
	for _, c := range slices.Backward(conditions) {
		if c.end != nil {
			if !ended {
				m.check() // while all conditions hold
			}
			m.logf("=== ends: %s", c.name)
			c.end(m)
			ended = true
		}
	}
	m.awaitJobs()
	m.awaitHealthy()
	m.check()
}

func (m *modelRun) trials(list ...modelTrial) {
	for _, x := range list {
		m.step++
		m.logf("=== trial: %s", x.name)
		x.run(m)
		m.awaitHealthy()
	}
	m.check()
}

// steps performs the random steps for one condition. Every third one prefers an operation that has not been performed yet.
func (m *modelRun) steps(chances ...string) {
	count := modelSteps
	if m.soak {
		count = modelSoakSteps
	}
	var pot []modelOp
	for _, op := range modelOps {
		if m.soak {
			op.weight = max(op.weight, 1)
		}
		pot = append(pot, slices.Repeat([]modelOp{op}, op.weight)...)
	}
	for i := range count {
		m.step++
		if i < len(chances) && m.performed[chances[i]] == 0 && m.insist(chances[i]) || i%3 == 2 && m.performNew() {
			continue
		}
		for range 1000 { // it may be that nothing is possible, if all disks lack a dead node
			if m.perform(pot[m.rng.IntN(len(pot))]) {
				break
			}
		}
	}
}

func (m *modelRun) perform(op modelOp) bool {
	if !op.run(m) {
		return false
	}
	m.performed[op.name]++
	return true
}

// performNew performs an operation for the first time, or prepares one if none is possible. It may exceed the limits on
// disks and snapshots.
func (m *modelRun) performNew() bool {
	missing := m.unperformed()
	m.rng.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	m.excess = 2
	defer func() { m.excess = 0 }()
	return slices.ContainsFunc(missing, m.perform) || slices.ContainsFunc(missing, m.prepare)
}

// prepare performs one of an operation's modelPreparations, and reports whether one was possible. It then tries the
// operation itself, before other steps can undo the preparation.
func (m *modelRun) prepare(op modelOp) bool {
	if !slices.ContainsFunc(modelPreparations[op.name], m.insist) {
		return false
	}
	m.excess += 2 // the preparation may have used up the room
	m.insist(op.name)
	return true
}

// insist performs the named operation if it is possible. It tries several times, because most attempts consider only
// some of the disks.
func (m *modelRun) insist(name string) bool {
	at := slices.IndexFunc(modelOps, func(op modelOp) bool { return op.name == name })
	if at < 0 {
		m.fatalf("there is no operation %q", name)
	}
	return slices.ContainsFunc(slices.Repeat(modelOps[at:at+1], 20), m.perform)
}

func (m *modelRun) unperformed() []modelOp {
	return slices.DeleteFunc(slices.Clone(modelOps), func(op modelOp) bool { return m.performed[op.name] > 0 })
}

// logf records what the present step does. The record is printed if the run fails.
func (m *modelRun) logf(format string, args ...any) {
	line := fmt.Sprintf("%6.1fs step %d: %s\n", time.Since(m.began).Seconds(), m.step, fmt.Sprintf(format, args...))
	if line = strings.ReplaceAll(line, m.dir+"/", ""); *soakSeed != 0 {
		fmt.Fprint(m.t.Output(), line)
	} else {
		m.log.WriteString(line)
	}
}

func (m *modelRun) fatalf(format string, args ...any) {
	m.t.Helper()
	m.t.Fatalf("step %d: %s", m.step, fmt.Sprintf(format, args...))
}

// must ends the run if there is an error.
func (m *modelRun) must(err error) {
	m.t.Helper()
	if err != nil {
		m.fatalf("%v", err)
	}
}

// await waits until a function returns no error, and otherwise fails the run with the last error.
func (m *modelRun) await(what string, complaint func() error) {
	m.t.Helper()
	for began := time.Now(); ; backOff(began) {
		err := complaint()
		if err == nil {
			return
		}
		if time.Since(began) > runLimit {
			m.fatalf("not within %v: %s: %v", runLimit, what, err)
		}
	}
}

// newName returns a name that the run has not used.
func (m *modelRun) newName(prefix string) string {
	m.names++
	return fmt.Sprint(prefix, m.names)
}

func (m *modelRun) oneIn(n int) bool { return m.rng.IntN(n) == 0 }
