package main

// A Nexus service, and a workflow that calls it. The other SDKs have the same under the same names.

import (
	"context"
	"errors"
	"time"

	"github.com/nexus-rpc/sdk-go/nexus"
	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/temporalnexus"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// Start a worker for the Nexus service `bank`, in the namespace `bank`.
func (driver *driver) serve(request *request) (any, error) {
	there, err := client.Dial(client.Options{HostPort: request.Address, Namespace: "bank", Logger: logger()})
	if err != nil {
		return nil, err
	}
	double := func(_ context.Context, amount int, _ nexus.StartOperationOptions) (int, error) {
		if amount < 0 {
			return 0, nexus.NewHandlerErrorf(nexus.HandlerErrorTypeBadRequest, "negative")
		}
		return 2 * amount, nil
	}
	named := func(_ context.Context, _ int, options nexus.StartOperationOptions) (client.StartWorkflowOptions, error) {
		return client.StartWorkflowOptions{ID: "transfer-" + options.RequestID}, nil
	}
	bank := nexus.NewService("bank")
	bank.MustRegister(nexus.NewSyncOperation("double", double), temporalnexus.NewWorkflowRunOperation("transfer", Transfer, named))
	working := worker.New(there, request.Queue, worker.Options{})
	working.RegisterWorkflow(Transfer)
	working.RegisterNexusService(bank)
	driver.lock.Lock()
	defer driver.lock.Unlock()
	driver.workers[request.Name] = working.Stop
	return nil, working.Start()
}

// Transfer returns its amount after a short delay. Without an amount, it waits until it is cancelled.
func Transfer(ctx workflow.Context, amount int) (int, error) {
	if amount == 0 {
		return 0, workflow.Sleep(ctx, time.Hour)
	}
	return amount, workflow.Sleep(ctx, 200*time.Millisecond)
}

// Customer calls the bank repeatedly until it is asked to leave. One more operation runs throughout.
func Customer(ctx workflow.Context) ([]any, error) {
	bank, options := workflow.NewNexusClient("bank", "bank"), workflow.NexusOperationOptions{}
	scope, cancel := workflow.WithCancel(ctx)
	standing := bank.ExecuteOperation(scope, "transfer", 0, options)
	if err := standing.GetNexusOperationExecution().Get(ctx, nil); err != nil {
		return nil, err
	}
	results := []int{}
	for !workflow.GetSignalChannel(ctx, "leave").ReceiveAsync(nil) {
		amount := len(results) + 1
		for _, operation := range []string{"double", "transfer"} {
			if err := bank.ExecuteOperation(ctx, operation, amount, options).Get(ctx, &amount); err != nil {
				return nil, err
			}
		}
		results = append(results, amount)
	}
	cancel()
	stopped := temporal.IsCanceledError(standing.Get(ctx, nil))
	var refusal *nexus.HandlerError
	refused := errors.As(bank.ExecuteOperation(ctx, "double", -1, options).Get(ctx, nil), &refusal)
	return []any{results, stopped, refused}, nil
}
