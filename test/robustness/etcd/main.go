// Runs the traffic and the validators of etcd's robustness suite against a running, empty cluster.
// etcd-suite.ts starts this program, and injects the faults. They talk in lines:
//
//	stdout: started     the traffic runs
//	stdin:  finish      the faults are over
//	stdout: finished    the traffic has ended, and the watch of each member has reached the last revision
//	stdin:  JSON        the committed commands (commands.go)
//	stdout: JSON        the result
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

// These limits only end a hang.
const (
	settleLimit     = 2 * time.Minute
	validationLimit = 5 * time.Minute
)

const pollInterval = 50 * time.Millisecond

// How many revisions the traffic must write before the faults, and after them.
const progressRevisions = 100

var traffics = map[string]traffic.Traffic{"etcd": traffic.EtcdPutDeleteLease, "kubernetes": traffic.Kubernetes}

type result struct {
	// "Success" or a failure. A check that did not run is empty, which the suite itself does not count as an error.
	Checks            map[string]string `json:"checks"`
	Counts            counts            `json:"counts"`
	LinearizableReads []read            `json:"linearizableReads"`
}

// Which member has served a read, and when. etcd-suite.ts knows the member's role at that time.
type read struct {
	Member uint64 `json:"member,string"`
	UnixMs int64  `json:"unixMs"`
}

// Only operations that succeeded count.
type counts struct {
	Operations          int `json:"operations"`
	ReadsAtOldRevisions int `json:"readsAtOldRevisions"`
	WatchEvents         int `json:"watchEvents"`
}

func main() {
	name := flag.String("traffic", "etcd", "etcd or kubernetes")
	endpoints := flag.String("endpoints", "", "the client addresses of the members, with commas")
	dir := flag.String("report", "", "the directory for the clients' histories, if a check fails")
	withhold := flag.Bool("withhold-event", false, "hide one watch event from the validators")
	flag.Parse()
	chosen, ok := traffics[*name]
	if !ok {
		log.Fatalf("unknown traffic %q", *name)
	}
	// With the suite's 200 ms, few requests succeed on a busy machine, and none outlasts an election.
	traffic.RequestTimeout = 2 * time.Second
	// The validators print their diffs to stdout.
	out := os.Stdout
	os.Stdout = os.Stderr
	in := bufio.NewReader(os.Stdin)
	logger := must(zap.NewProduction(zap.IncreaseLevel(zap.ErrorLevel), zap.AddStacktrace(zap.FatalLevel)))

	begun := time.Now()
	reports := record(logger, chosen, begun, strings.Split(*endpoints, ","), func() {
		fmt.Fprintln(out, "started")
		must(in.ReadString('\n'))
	})
	fmt.Fprintln(out, "finished")

	var commands []command
	check(json.NewDecoder(in).Decode(&commands))
	if *withhold {
		withholdEvent(reports)
	}
	dropFailedRetries(reports)
	config := validate.Config{ExpectRevisionUnique: chosen.ExpectUniqueRevision()}
	found := validate.ValidateAndReturnVisualize(logger, config, reports, requestsOf(commands), validationLimit)
	if found.Error() != nil {
		saved := must(report.NewTestReport(logger, *dir, nil, &report.TrafficDetail{ExpectUniqueRevision: config.ExpectRevisionUnique}))
		saved.SetClientReports(reports)
		check(saved.Finalize(true, false))
	}
	checks := map[string]string{
		"assumptions":   found.Assumptions.String(),
		"linearization": found.Linearization.String(),
		"watch":         found.Watch.String(),
		"serializable":  found.Serializable.String(),
	}
	check(json.NewEncoder(out).Encode(result{checks, countsOf(reports), linearizableReads(reports, begun)}))
}

// record runs the traffic until `during` returns, and returns what each client has seen.
func record(logger *zap.Logger, chosen traffic.Traffic, begun time.Time, endpoints []string, during func()) []report.ClientReport {
	ctx := context.Background()
	ids := identity.NewIDProvider()
	callers, watchers := client.NewSet(ids, begun), client.NewSet(ids, begun)
	check(traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, callers))

	lastRevision, watched := make(chan int64, 1), make(chan error)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()

	var running sync.WaitGroup
	finish := make(chan struct{})
	// etcd uses this rate for deletions and leases too. More concurrent requests make the linearizability check much slower.
	profile := traffic.KeyValueMedium
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.BurstableQPS)
	keys, storage := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	check(traffic.SimulateKeyValueTraffic(ctx, &running, &profile, endpoints, callers, chosen, traffic.RunTrafficLoopParam{
		QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: finish, IDs: ids,
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
	}))
	check(traffic.SimulateWatchTraffic(ctx, &running, &traffic.WatchDefault, endpoints, callers, chosen, traffic.RunWatchLoopParam{
		QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: finish, Config: traffic.WatchDefault, Logger: logger,
	}))
	check(traffic.SimulateCompactionTraffic(ctx, &running, &traffic.CompactionDefault, endpoints, callers, restarting{chosen}, traffic.RunCompactLoopParam{
		Period: traffic.CompactionDefault.Period, Finish: finish,
	}))

	own := must(callers.NewClient(endpoints))
	awaitProgress(ctx, own)
	during()
	awaitProgress(ctx, own)
	hang := time.AfterFunc(settleLimit, func() { log.Fatal("the last put or a member's watch hangs") })
	defer hang.Stop()
	close(finish)
	running.Wait()
	putLast(ctx, own)
	reports := callers.Reports()
	lastRevision <- report.OperationsMaxRevision(reports)
	check(<-watched)
	return slices.Concat(reports, watchers.Reports())
}

// The suite's compaction loop expects that its member does not lag, but our faults make members lag. So the loop may have
// to begin again.
type restarting struct{ traffic.Traffic }

func (r restarting) RunCompactLoop(ctx context.Context, caller *client.RecordingClient, param traffic.RunCompactLoopParam) {
	defer func() {
		if reason := recover(); reason == "invalid argument to Int63n" {
			r.RunCompactLoop(ctx, caller, param)
		} else if reason != nil {
			panic(reason)
		}
	}()
	r.Traffic.RunCompactLoop(ctx, caller, param)
}

// awaitProgress waits for more writes of the traffic. So the validators have something to check even on a busy machine.
func awaitProgress(ctx context.Context, caller *client.RecordingClient) {
	ctx, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	var goal int64
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		response, err := caller.Get(ctx, "last")
		if err != nil {
			continue
		}
		if goal == 0 {
			goal = response.Header.Revision + progressRevisions
		}
		if response.Header.Revision >= goal {
			return
		}
	}
	log.Fatal("the traffic makes no progress")
}

// The validators need a last write that has succeeded. They tell writes apart by their values.
func putLast(ctx context.Context, caller *client.RecordingClient) {
	for attempt := 0; ; attempt++ {
		if _, err := caller.Put(ctx, "last", fmt.Sprint(attempt)); err == nil {
			return
		}
		time.Sleep(pollInterval)
	}
}

// withholdEvent removes one event from the middle of a watch.
func withholdEvent(reports []report.ClientReport) {
	for _, each := range reports {
		for _, watch := range each.Watch {
			var filled []*model.WatchResponse
			for i := range watch.Responses {
				if len(watch.Responses[i].Events) > 0 {
					filled = append(filled, &watch.Responses[i])
				}
			}
			if len(filled) >= 3 {
				filled[1].Events = filled[1].Events[1:]
				return
			}
		}
	}
	log.Fatal("no watch has three responses with events")
}

func countsOf(reports []report.ClientReport) (total counts) {
	for _, each := range reports {
		total.WatchEvents += each.WatchEventCount()
		for _, operation := range each.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			if response.Error != "" || response.ClientError != "" {
				continue
			}
			total.Operations++
			if request.Type == model.Range && request.Range.Revision != 0 {
				total.ReadsAtOldRevisions++
			}
		}
	}
	return total
}

func linearizableReads(reports []report.ClientReport, begun time.Time) []read {
	reads := []read{}
	for _, each := range reports {
		for _, operation := range each.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			if request.Type == model.Range && request.Range.Revision == 0 && response.Error == "" {
				reads = append(reads, read{uint64(response.MemberID), begun.Add(time.Duration(operation.Return)).UnixMilli()})
			}
		}
	}
	return reads
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
