package resilience_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// complaint is one that users of another system make, and what is right here.
// Numbers are those of the list that the product was designed against.
type complaint struct {
	number int
	right  string
	// shown plays the case; nil where other tests do.
	shown func(c *scene)
	// elsewhere are tests that show it, too: "sdk/go.TestX".
	elsewhere []string
}

// complaints are all of the list: 17, 36 and 39 are the server's alone, and here for
// where they are tested.
var complaints = []complaint{
	{1, "who was refused cannot release the owner's lock", onlyTheOwnerReleases, []string{"storage/claim.TestNoHistoryBreaksAnInvariant"}},
	{2, "a takeover never overwrites a completed result", takeoverKeepsResults, []string{"storage/claim.TestNoHistoryBreaksAnInvariant"}},
	{3, "a missing lease is no stealable one", noLeaseIsTheDefault, nil},
	{4, "durations are explicit: none is read as unset, and nothing is stuck", leaseEndsWhenItEnds, []string{"sdk/go/warifutest.TestLeasesFollowTheServersClock"}},
	{5, "what a lost lease means is the consumer's policy", leaseLossIsPolicy, []string{"sdk/go/warifutest.TestLeasesFollowTheServersClock"}},
	{6, "a worker that died holds its event for a lease, not for the retention", deadWorkerHoldsForALease, nil},
	{7, "a missing key is an error, never a shared one", missingKeyIsAnError, []string{"sdk/go/idemhttp.TestRequestsThatAreRefused"}},
	{8, "the order of JSON members changes no digest", oneFingerprint, []string{"sdk/go/digest.TestVectors"}},
	{9, "one fingerprint on the whole path", oneFingerprint, []string{"sdk/go/digest.TestVectors", "sdk/go/idemhttp.TestCanonicalContent"}},
	{10, "an event is looked up by its own ID, and forgotten alone", lookedUpAndForgotten, []string{"sdk/go/warifutest.TestResolve"}},
	{11, "what is done outlives a crash", doneOutlivesACrash, []string{"sdk/go/warifutest.TestRestartAndCrash", "cmd/warifu/reliability.TestAcknowledgedWritesSurviveServerKill"}},
	{12, "what was begun and given up blocks no later try", givenUpBlocksNothing, nil},
	{13, "retention can slide with the duplicates", retentionSlides, []string{"server.TestSliding"}},
	{14, "duplicates hold up nothing that travels with them", duplicatesHoldUpNothing, nil},
	{15, "nothing is a duplicate that was not durably done", notDoneIsNoDuplicate, []string{"sdk/go/inbox.TestCutTable"}},
	{16, "a failed handler's message runs again", failedRunsAgain, []string{"sdk/go.TestHandlersErrors", "sdk/go/inbox.TestCommitAfterAnError"}},
	{17, "persistence is proved", nil, []string{"storage/pebble.TestCrashClones", "storage/pebble.TestFailedSyncIsFatal", "cmd/warifu/reliability.TestAcknowledgedWritesSurviveServerKill"}},
	{18, "a store that forgets is found out, and each event can be looked at", everyEventCanBeLookedAt, []string{"storage/pebble.TestFilterAudit", "storage/pebble.TestCorruptFilesNeverLoseClaimsSilently"}},
	{19, "retryable and terminal failures are apart", retryableAndTerminal, []string{"sdk/go.TestHandlersErrors"}},
	{20, "another content is a typed conflict", conflictIsTyped, []string{"sdk/go/idemhttp.TestAnotherContent"}},
	{21, "parts of a key do not run into each other", nil, []string{"sdk/go/digest.TestKeyVectors", "sdk/go/idemhttp.TestCompositeKeysKeepTheirParts"}},
	{22, "keys are scoped, and waits are bounded", waitsAreBounded, []string{"sdk/go/idemhttp.TestKeysAreScoped"}},
	{23, "what an outage means is said beforehand", nil, []string{"sdk/go/resilience.TestOutage", "sdk/go/idemhttp.TestFailsOpenOrClosed"}},
	{24, "a crash blocks an event for a lease only", deadWorkerHoldsForALease, []string{"sdk/go/idemhttp.TestPanicLeavesTheKeyToThePolicy"}},
	{25, "a crash between effect and record is in doubt, or impossible", crashAfterEffectIsInDoubt, []string{"sdk/go/inbox.TestCutTable"}},
	{26, "transient failures are not replayed", nil, []string{"sdk/go/idemhttp.TestStatusPolicy"}},
	{27, "a caller that leaves loses no completion", callerLeaves, []string{"sdk/go.TestCallersDisconnectCannotLoseACompletion", "sdk/go/idemhttp.TestClientThatLeaves"}},
	{28, "a result that is too large is done, and does not run again; no cookie is replayed", tooLargeIsDone, []string{"sdk/go.TestResultsOverTheLimit", "sdk/go/idemhttp.TestResponsesAtTheLimit", "sdk/go/idemhttp.TestHeadersThatAreNotReplayed"}},
	{29, "nothing crosses tenants, nor accounts", nil, []string{"server.TestAnotherTenantsEventsLookAbsent", "sdk/go/idemhttp.TestKeysAreScoped"}},
	{30, "another credential of the same tenant is the same caller", nil, []string{"sdk/go/idemhttp.TestKeysAreScoped"}},
	{31, "of callers at once one runs, and the others choose to wait or to fail", waitOrFail, []string{"sdk/go/resilience.TestCrowd"}},
	{32, "a batch is answered as its items are alone", batchIsAsSingle, []string{"sdk/go.TestItemsAreAnsweredOneByOne"}},
	{33, "a late release takes nothing from the newer holder", lateReleaseChangesNothing, nil},
	{34, "a test's server is the product's", testServerIsTheProduct, []string{"sdk/go/warifutest.TestDoAgainstTheRealServer"}},
	{35, "an event can be claimed again before its time", lookedUpAndForgotten, []string{"sdk/go/warifutest.TestResolve"}},
	{36, "retention is no shorter than the redelivery window", nil, []string{"server/redelivery.TestFinding"}},
	{37, "brokers redeliver whatever they promise", brokersRedeliver, []string{"sdk/go/inbox.TestRedeliveriesAtOnce"}},
	{38, "a message that is redriven is not swallowed", redriveRuns, []string{"sdk/go/outbox.TestParked"}},
	{39, "one sweeper at a time", nil, []string{"retention/sweep.TestTwoSweepers"}},
	{40, "races and serialization failures are the store's to repeat", nil, []string{"storage/sqlstore.TestTransactRunsAgain", "sdk/go/inbox.TestIsRetryable"}},
	{41, "an expired record is not answered from, swept or not", expiredIsGone, []string{"retention/sweep.TestYields"}},
	{42, "an answer says until when it holds", answersSayUntilWhen, nil},
}

// Complaints of the list: each has its row.
const complaintsAll = 42

// scene is one complaint's test, with a consumer of its own.
type scene struct {
	*testing.T

	srv      *warifutest.Server
	c        *warifu.Client
	consumer string
}

func TestComplaints(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	c := srv.Client()
	seen := map[int]bool{}
	for _, it := range complaints {
		seen[it.number] = true
		t.Run(fmt.Sprintf("%02d %s", it.number, it.right), func(t *testing.T) { // not parallel: the cases share a clock
			if it.shown == nil && len(it.elsewhere) == 0 {
				t.Error("is shown nowhere")
			}
			for _, name := range it.elsewhere {
				mustExist(t, name)
			}
			if it.shown != nil {
				it.shown(&scene{t, srv, c, fmt.Sprintf("complaint-%d", it.number)})
			}
		})
	}
	for n := range complaintsAll {
		if !seen[n+1] {
			t.Errorf("complaint %d has no row", n+1)
		}
	}
}

// root leads from this package to the module's root.
const root = "../../.."

// mustExist demands that a test exists: "sdk/go.TestX".
func mustExist(t *testing.T, name string) {
	t.Helper()
	dir, test, ok := strings.Cut(name, ".Test")
	if !ok {
		t.Fatalf("%s names no test", name)
	}
	files, err := os.ReadDir(filepath.Join(root, filepath.FromSlash(dir)))
	if err != nil {
		t.Error(err)
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name(), "_test.go") && declares(t, filepath.Join(root, filepath.FromSlash(dir), f.Name()), "Test"+test) {
			return
		}
	}
	t.Errorf("there is no %s", name)
}

func declares(t *testing.T, path, test string) bool {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range file.Decls {
		if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil && f.Name.Name == test {
			return true
		}
	}
	return false
}
