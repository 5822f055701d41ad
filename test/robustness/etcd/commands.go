package main

import (
	"log"

	"go.etcd.io/etcd/tests/v3/robustness/model"
)

// A command of quorate's log (src/state-machine/command.ts), or an operation of a transaction. Bytes and ids are strings.
type command struct {
	Kind                 string
	Key, RangeEnd, Value string
	Limit, Revision      int64
	KeysOnly             bool
	Lease                int64 `json:",string"`
	ID                   int64 `json:",string"`
	Compare              []comparison
	Success, Failure     []command
}

type comparison struct {
	Key, Target, Result  string
	Version, ModRevision int64
}

// requestsOf gives what the suite calls the persisted requests.
func requestsOf(commands []command) (requests []model.EtcdRequest) {
	for _, each := range commands {
		requests = append(requests, requestOf(each))
	}
	return requests
}

func requestOf(c command) model.EtcdRequest {
	switch c.Kind {
	case "leaseGrant":
		return model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: c.ID}}
	case "leaseRevoke":
		return model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: c.ID}}
	case "compact":
		return model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: c.Revision}}
	case "txn":
		return model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{
			Conditions:          conditionsOf(c.Compare),
			OperationsOnSuccess: operationsOf(c.Success),
			OperationsOnFailure: operationsOf(c.Failure),
		}}
	default:
		// The model knows a single put or deletion only as a transaction.
		return requestOf(command{Kind: "txn", Success: []command{c}})
	}
}

func conditionsOf(comparisons []comparison) (conditions []model.EtcdCondition) {
	for _, c := range comparisons {
		if c.Result != "equal" || (c.Target != "mod" && c.Target != "version") {
			log.Fatalf("the model has no comparison %+v", c)
		}
		conditions = append(conditions, model.EtcdCondition{Key: c.Key, ExpectedRevision: c.ModRevision, ExpectedVersion: c.Version})
	}
	return conditions
}

func operationsOf(commands []command) (operations []model.EtcdOperation) {
	for _, c := range commands {
		var operation model.EtcdOperation
		switch {
		case c.Kind == "range":
			operation.Type = model.RangeOperation
			operation.Range = model.RangeOptions{Start: c.Key, End: c.RangeEnd, Limit: c.Limit, KeysOnly: c.KeysOnly}
		case c.Kind == "put":
			operation.Type = model.PutOperation
			operation.Put = model.PutOptions{Key: c.Key, Value: model.ToValueOrHash(c.Value), LeaseID: c.Lease}
		case c.Kind == "deleteRange" && c.RangeEnd == "":
			operation.Type = model.DeleteOperation
			operation.Delete = model.DeleteOptions{Key: c.Key}
		default:
			log.Fatalf("the model has no operation %+v", c)
		}
		operations = append(operations, operation)
	}
	return operations
}
