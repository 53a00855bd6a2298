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

// complaint is a known problem of other deduplication systems, with the guarantee
// that prevents it here. The numbers come from the list that Warifu was designed against.
type complaint struct {
	number    int
	guarantee string
	// check tests the guarantee. It is nil if only other tests do.
	check func(c *scenario)
	// otherTests also cover the guarantee, in the form "sdk/go.TestX". They must exist.
	otherTests []string
}

// complaints is the whole list. Numbers 17, 36 and 39 concern only the server.
var complaints = []complaint{
	{1, "only the owner can release a grant", onlyTheOwnerReleases, []string{"storage/claim.TestNoHistoryBreaksAnInvariant"}},
	{2, "a takeover never overwrites a completed result", takeoverNeverOverwritesAResult, []string{"storage/claim.TestNoHistoryBreaksAnInvariant"}},
	{3, "an omitted lease is the default lease", zeroLeaseMeansTheDefault, nil},
	{4, "a lease expires exactly on time, and a negative one is invalid", leaseExpiresExactlyOnTime, []string{"sdk/go/warifutest.TestLeasesExpireByTheServersClock"}},
	{5, "the consumer's policy decides what follows a lease expiry", policyDecidesWhatFollowsLeaseExpiry, []string{"sdk/go/warifutest.TestLeasesExpireByTheServersClock"}},
	{6, "a dead worker blocks its event for a lease, not for the retention", deadWorkerBlocksForOneLease, nil},
	{7, "an empty event ID or consumer is an error", missingKeyIsAnError, []string{"sdk/gotests/idemhttp.TestInvalidRequestsGetAProblemWithoutRunning"}},
	{8, "the order of JSON members changes no digest", everyCallComparesTheSameDigest, []string{"sdk/go/digest.TestJSONDigestsMatchTheSharedVectors"}},
	{9, "every kind of call compares the same digest", everyCallComparesTheSameDigest, []string{"sdk/go/digest.TestJSONDigestsMatchTheSharedVectors", "sdk/gotests/idemhttp.TestJSONContentIgnoresMemberOrderAndFormatting"}},
	{10, "one event can be looked up and forgotten by its ID", forgetAffectsOnlyOneEvent, []string{"sdk/go/warifutest.TestResolvingAnEventInDoubtDecidesItsNextClaim"}},
	{11, "a completion survives a server crash", completionSurvivesACrash, []string{"sdk/go/warifutest.TestGrantsAndResultsSurviveRestartAndCrash", "cmd/warifu/reliability.TestAcknowledgedWritesSurviveServerKill"}},
	{12, "a released event can be claimed again", releasedEventIsGrantedAgain, nil},
	{13, "duplicates can extend a sliding retention", duplicatesExtendSlidingRetention, []string{"server.TestDuplicatesExtendOnlyASlidingRetention"}},
	{14, "duplicates do not block new events in the same batch", duplicatesDoNotBlockNewEvents, nil},
	{15, "an event that was not stored is not a duplicate", failedRecordLeavesNoDuplicate, []string{"sdk/gotests/inbox.TestEffectHappensOnceWhereverTheWorkerIsKilled"}},
	{16, "a failed handler's message runs again", failedHandlerRunsAgain, []string{"sdk/go.TestHandlerErrorDecidesTheEventsState", "sdk/gotests/inbox.TestCommitAfterAFailedHandlerPersistsNothing"}},
	{17, "acknowledged writes are durable", nil, []string{"storage/pebble.TestCrashLosesNoAcknowledgedWriteAndReusesNoToken", "storage/pebble.TestFailedSyncExitsTheProcessWithoutAcknowledging", "cmd/warifu/reliability.TestAcknowledgedWritesSurviveServerKill"}},
	{18, "data loss is detected, and each event can be inspected", lookupReportsAttemptsAndTimes, []string{"storage/pebble.TestAuditDetectsAFalseNegativeAndDisablesTheFilter", "storage/pebble.TestCorruptFilesNeverLoseClaimsSilently"}},
	{19, "retryable and terminal failures are handled differently", handlerErrorKindDecidesTheNextClaim, []string{"sdk/go.TestHandlerErrorDecidesTheEventsState"}},
	{20, "different content is a typed conflict", conflictIsTyped, []string{"sdk/gotests/idemhttp.TestKeyReusedWithAnotherBodyOrQueryIsRejected"}},
	{21, "the parts of a composite key are unambiguous", nil, []string{"sdk/go/digest.TestCompositeKeysMatchTheSharedVectors", "sdk/go/idemhttp.TestCompositeKeyKeepsTheBoundariesOfItsParts"}},
	{22, "keys are scoped, and waits are bounded", waitsAreBounded, []string{"sdk/gotests/idemhttp.TestKeyIsScopedToItsPrincipalMethodAndPath"}},
	{23, "the policy determines the behavior in an outage", nil, []string{"sdk/gotests/resilience.TestEveryRunDuringAnOutageIsAccountedFor", "sdk/gotests/idemhttp.TestStoreOutageFailsOpenOrClosedByTheConsumersPolicy"}},
	{24, "a crash blocks an event for a lease only", deadWorkerBlocksForOneLease, []string{"sdk/gotests/idemhttp.TestPanicBlocksTheKeyUntilItsLeaseExpires"}},
	{25, "a crash between effect and record is in doubt, or impossible", crashAfterEffectIsInDoubt, []string{"sdk/gotests/inbox.TestEffectHappensOnceWhereverTheWorkerIsKilled"}},
	{26, "transient failures are not replayed", nil, []string{"sdk/gotests/idemhttp.TestResponseStatusDecidesWhetherARetryRuns"}},
	{27, "a canceled caller loses no completion", canceledCallerStillCompletes, []string{"sdk/go.TestCanceledCallerStillRenewsAndCompletes", "sdk/gotests/idemhttp.TestDisconnectDoesNotCancelTheHandlerOrLoseItsResponse"}},
	{28, "an oversized result still completes the event, and cookies are not replayed", oversizedResultStillCompletes, []string{"sdk/go.TestOversizedResultIsStoredAsAHashOnly", "sdk/gotests/idemhttp.TestOversizedResponseIsSentWholeButReplayedWithoutItsBody", "sdk/gotests/idemhttp.TestCookiesAndHopByHopAndDeniedHeadersAreNotStored"}},
	{29, "no data crosses tenants or accounts", nil, []string{"server.TestAnotherTenantsEventsLookAbsent", "sdk/gotests/idemhttp.TestKeyIsScopedToItsPrincipalMethodAndPath"}},
	{30, "another credential of the same tenant is the same caller", nil, []string{"sdk/gotests/idemhttp.TestKeyIsScopedToItsPrincipalMethodAndPath"}},
	{31, "one concurrent caller runs, and the others wait or fail", concurrentCallersWaitOrFail, []string{"sdk/gotests/resilience.TestOneOfThousandsOfConcurrentCallersRunsTheHandler"}},
	{32, "batched and single claims get the same decisions", batchedAndSingleClaimsAgree, []string{"sdk/go.TestInvalidItemFailsOnlyItsOwnCaller"}},
	{33, "a late release does not affect the new owner", lateReleaseChangesNothing, nil},
	{34, "the test server behaves like the real one", testServerDeduplicatesAndAuthenticates, []string{"sdk/go/warifutest.TestDoRunsOnceThenReplaysAndRejectsChangedOrOldEvents"}},
	{35, "a forgotten event can be claimed again before it expires", forgetAffectsOnlyOneEvent, []string{"sdk/go/warifutest.TestResolvingAnEventInDoubtDecidesItsNextClaim"}},
	{36, "retention is no shorter than the redelivery window", nil, []string{"server/redelivery.TestLateRedeliveriesOpenOneFindingPerConsumer"}},
	{37, "deliveries to several workers run once", deliveriesToSeveralWorkersRunOnce, []string{"sdk/gotests/inbox.TestConcurrentDeliveriesApplyOnce"}},
	{38, "a redriven message runs", redrivenMessageRuns, []string{"sdk/gotests/outbox.TestParkedEventCanBeListedRequeuedOrSkipped"}},
	{39, "one sweeper at a time", nil, []string{"retention/sweep.TestConcurrentSweepersDeleteEachDueKeyOnce"}},
	{40, "the store retries races and serialization failures", nil, []string{"storage/sqlstore.TestTransactRetriesAfterASerializationFailure", "sdk/gotests/inbox.TestOnlyContentionAndConnectionErrorsAreRetryable"}},
	{41, "an expired record is ignored even before the sweep", expiredRecordIsIgnored, []string{"retention/sweep.TestBusyServerSweepsAtTheMinimumRate"}},
	{42, "a response reports when the record expires", responsesReportTheExpiry, nil},
}

// complaintCount is the length of the list. Each number must have a row.
const complaintCount = 42

// scenario runs one complaint's check, with a separate consumer.
type scenario struct {
	*testing.T

	srv      *warifutest.Server
	client   *warifu.Client
	consumer string
}

func TestKnownProblemsOfOtherSystemsAreCovered(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	c := srv.Client()
	seen := map[int]bool{}
	for _, it := range complaints {
		seen[it.number] = true
		t.Run(fmt.Sprintf("%02d %s", it.number, it.guarantee), func(t *testing.T) { // not parallel: the cases share a clock
			if it.check == nil && len(it.otherTests) == 0 {
				t.Error("the complaint has neither a check nor another test")
			}
			for _, name := range it.otherTests {
				mustHaveTest(t, name)
			}
			if it.check != nil {
				it.check(&scenario{t, srv, c, fmt.Sprintf("complaint-%d", it.number)})
			}
		})
	}
	for n := range complaintCount {
		if !seen[n+1] {
			t.Errorf("complaint %d has no row", n+1)
		}
	}
}

// root is the path from this package to the repository's root.
const root = "../../.."

// mustHaveTest checks that a test such as "sdk/go.TestX" exists.
func mustHaveTest(t *testing.T, name string) {
	t.Helper()
	dir, test, ok := strings.Cut(name, ".Test")
	if !ok {
		t.Fatalf("%s is not of the form dir.TestName", name)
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
	t.Errorf("the test %s does not exist; if it was renamed, update the complaints table", name)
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
