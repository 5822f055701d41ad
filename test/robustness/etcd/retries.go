package main

import (
	"encoding/json"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// The key that Kubernetes' compactor updates before each compaction. Nothing deletes it, so its version only rises.
const compactorKey = "compact_rev_key"

// dropFailedRetries keeps only the first of the compactor's identical transactions that have failed.
//
// The compactor repeats its transaction as long as its member is down. The validator resolves a failed write only if its value is
// unique. So each of these attempts stays pending until the end, and doubles the search for a linearization.
//
// The verdict stays the same. The attempts compare the same version, so at most one of them has taken effect. The first one can stand
// for it, because a failed request may take effect at any time after its call.
func dropFailedRetries(reports []report.ClientReport) {
	failed := map[string]bool{}
	isFailedRetry := func(operation porcupine.Operation) bool {
		request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
		if response.Error == "" || request.Type != model.Txn {
			return false
		}
		if conditions := request.Txn.Conditions; len(conditions) != 1 || conditions[0].Key != compactorKey {
			return false
		}
		id := string(must(json.Marshal(request.Txn)))
		isRetry := failed[id]
		failed[id] = true
		return isRetry
	}
	// There is one compactor, and its operations are in the order of their calls.
	for i := range reports {
		reports[i].KeyValue = slices.DeleteFunc(reports[i].KeyValue, isFailedRetry)
	}
}
