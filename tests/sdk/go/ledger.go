package main

// The application of the chaos test (tests/chaos). The Python SDK has the same under the same names.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.temporal.io/sdk/activity"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// Short, so that a task that a fault has lost is soon retried.
const ledgerTimeout = 3 * time.Second

// Start the worker `name` for ledgers.
func (driver *driver) workOnLedgers(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	working := worker.New(client, request.Queue, worker.Options{
		StickyScheduleToStartTimeout: 2 * time.Second,
		// A busy machine exceeds the default.
		DeadlockDetectionTimeout: time.Minute,
	})
	working.RegisterWorkflow(Ledger)
	working.RegisterWorkflow(Audit)
	working.RegisterWorkflow(Tick)
	working.RegisterActivityWithOptions(step, activity.RegisterOptions{Name: "step"})
	driver.lock.Lock()
	defer driver.lock.Unlock()
	driver.workers[request.Name] = working.Stop
	return nil, working.Start()
}

func step(ctx context.Context, failures int32) error {
	if activity.GetInfo(ctx).Attempt <= failures {
		return temporal.NewApplicationErrorWithOptions("not yet", "", temporal.ApplicationErrorOptions{
			Category: temporal.ApplicationErrorCategoryBenign,
		})
	}
	return nil
}

func runStep(ctx workflow.Context, failures int) error {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: ledgerTimeout,
		RetryPolicy:         &temporal.RetryPolicy{InitialInterval: 200 * time.Millisecond, BackoffCoefficient: 1},
	})
	return workflow.ExecuteActivity(ctx, "step", failures).Get(ctx, nil)
}

// Audit is the child of a ledger.
func Audit(ctx workflow.Context, number int) error {
	if err := workflow.Sleep(ctx, 300*time.Millisecond); err != nil {
		return err
	}
	return runStep(ctx, number%2)
}

// Tick is what a schedule starts.
func Tick(ctx workflow.Context) error {
	return workflow.Sleep(ctx, 100*time.Millisecond)
}

// What a ledger passes to its next run, and returns in the end.
type ledgerState struct {
	InputsPerRun int      `json:"inputs_per_run"`
	Entries      []string `json:"entries"`
	Audits       int      `json:"audits"`
	FailedAudits []string `json:"failed_audits"`
}

// Ledger records every input without deduplication, so its result shows what the server delivered. Each run waits for
// one child, and continues as new when it has enough inputs.
func Ledger(ctx workflow.Context, state ledgerState) (*ledgerState, error) {
	inherited := len(state.Entries)
	posts, closes := workflow.GetSignalChannel(ctx, "post"), workflow.GetSignalChannel(ctx, "close")
	has := func(inputs int) func() bool {
		return func() bool { return closes.Len() > 0 || len(state.Entries)-inherited >= inputs }
	}
	// A blocking Receive would take a signal from the channel before recording it, and the run could close in between.
	workflow.Go(ctx, func(ctx workflow.Context) {
		for workflow.Await(ctx, func() bool { return posts.Len() > 0 }) == nil {
			var entry string
			posts.ReceiveAsync(&entry)
			state.Entries = append(state.Entries, entry)
		}
	})
	if err := handleCharges(ctx, &state); err != nil {
		return nil, err
	}
	if err := workflow.Await(ctx, has(state.InputsPerRun/3)); err != nil {
		return nil, err
	}
	child := fmt.Sprintf("audit-%s-%d", workflow.GetInfo(ctx).WorkflowExecution.ID, state.Audits)
	options := workflow.ChildWorkflowOptions{WorkflowID: child, WorkflowTaskTimeout: ledgerTimeout}
	if workflow.ExecuteChildWorkflow(workflow.WithChildOptions(ctx, options), Audit, state.Audits).Get(ctx, nil) != nil {
		state.FailedAudits = append(state.FailedAudits, child)
	}
	state.Audits++
	for isFull := has(state.InputsPerRun); !isFull(); {
		if _, err := workflow.AwaitWithTimeout(ctx, 5*time.Second, isFull); err != nil {
			return nil, err
		}
	}
	if err := workflow.Await(ctx, func() bool { return posts.Len() == 0 && workflow.AllHandlersFinished(ctx) }); err != nil {
		return nil, err
	}
	if closes.ReceiveAsync(nil) {
		return &state, nil
	}
	return nil, workflow.NewContinueAsNewError(ctx, Ledger, state)
}

func handleCharges(ctx workflow.Context, state *ledgerState) error {
	charge := func(ctx workflow.Context, entry string) error {
		state.Entries = append(state.Entries, entry)
		// Some updates stay open for several workflow tasks.
		if strings.HasSuffix(entry, "3") {
			return runStep(ctx, 1)
		}
		return nil
	}
	validate := func(entry string) error {
		if strings.HasPrefix(entry, "invalid") {
			return errors.New("invalid entry")
		}
		return nil
	}
	return workflow.SetUpdateHandlerWithOptions(ctx, "charge", charge, workflow.UpdateHandlerOptions{Validator: validate})
}
