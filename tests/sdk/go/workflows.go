package main

import (
	"errors"
	"fmt"
	"time"

	"go.temporal.io/sdk/activity"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// Workflows that the scenarios of the tests run. The Python side has the same ones under the same names.
var workflows = map[string]any{
	"Greeting":    greeting,
	"Counter":     counter,
	"Sleeper":     sleeper,
	"Race":        race,
	"Chain":       chain,
	"Repeated":    repeated,
	"Retrying":    retrying,
	"Hopeless":    hopeless,
	"Broken":      broken,
	"Remembering": remembering,
	"Hanging":     hanging,
	"Cancelling":  cancelling,
	"Stubborn":    stubborn,
	"Elsewhere":   elsewhere,
	"Local":       local,
	"Gated":       throughGate,
	"Journey":     journey,
	"Account":     account,
	"Labelled":    labelled,
	"Part":        part,
	"Family":      family,
}

func register(registry worker.WorkflowRegistry) {
	for name, run := range workflows {
		registry.RegisterWorkflowWithOptions(run, workflow.RegisterOptions{Name: name})
	}
}

func registerActivities(registry worker.ActivityRegistry) {
	for name, run := range map[string]any{
		"greet": greet, "fail_until": failUntil, "fail_for_good": failForGood, "remember": remember, "hang": hang,
		"heartbeat_until_cancelled": heartbeatUntilCancelled, "complete_elsewhere": completeElsewhere, "gated": gated,
	} {
		registry.RegisterActivityWithOptions(run, activity.RegisterOptions{Name: name})
	}
}

func quickly() *temporal.RetryPolicy {
	return &temporal.RetryPolicy{InitialInterval: 10 * time.Millisecond, BackoffCoefficient: 1}
}

// An activity with a minute for each attempt.
func do(ctx workflow.Context, result any, activity string, args ...any) error {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: time.Minute,
		RetryPolicy:         quickly(),
	})
	return workflow.ExecuteActivity(ctx, activity, args...).Get(ctx, result)
}

// Calls `heard` for each signal of a name, for as long as the workflow runs.
func onSignal[T any](ctx workflow.Context, name string, heard func(T)) {
	workflow.Go(ctx, func(ctx workflow.Context) {
		for {
			var value T
			workflow.GetSignalChannel(ctx, name).Receive(ctx, &value)
			heard(value)
		}
	})
}

func answer[T any](ctx workflow.Context, query string, value *T) error {
	return workflow.SetQueryHandler(ctx, query, func() (T, error) { return *value, nil })
}

func greeting(ctx workflow.Context, name string) (told string, err error) {
	err = do(ctx, &told, "greet", name)
	return
}

// Adds what signals bring until one says that it is enough.
func counter(ctx workflow.Context) (sum int, err error) {
	finished := false
	if err := answer(ctx, "total", &sum); err != nil {
		return 0, err
	}
	onSignal(ctx, "add", func(number int) { sum += number })
	onSignal(ctx, "finish", func(any) { finished = true })
	err = workflow.Await(ctx, func() bool { return finished })
	return sum, err
}

func sleeper(ctx workflow.Context, milliseconds int) (string, error) {
	return "awake", workflow.Sleep(ctx, time.Duration(milliseconds)*time.Millisecond)
}

// A timer that is cancelled because another fires first.
func race(ctx workflow.Context) (string, error) {
	slow, cancel := workflow.WithCancel(ctx)
	hour := workflow.NewTimer(slow, time.Hour)
	if err := workflow.Sleep(ctx, 10*time.Millisecond); err != nil {
		return "", err
	}
	cancel()
	if err := hour.Get(ctx, nil); !temporal.IsCanceledError(err) {
		return "", fmt.Errorf("the long timer ended with %v", err)
	}
	return "the short timer", nil
}

// Continues as new until the number is zero; returns the number of runs.
func chain(ctx workflow.Context, left, runs int) (int, error) {
	if left == 0 {
		return runs + 1, nil
	}
	return 0, workflow.NewContinueAsNewError(ctx, "Chain", left-1, runs+1)
}

// Returns the number of runs of its schedule. The third run stays open.
func repeated(ctx workflow.Context) (runs int, err error) {
	if workflow.HasLastCompletionResult(ctx) {
		if err := workflow.GetLastCompletionResult(ctx, &runs); err != nil {
			return 0, err
		}
	}
	runs++
	if err := answer(ctx, "runs", &runs); err != nil {
		return 0, err
	}
	return runs, workflow.Await(ctx, func() bool { return runs < 3 })
}

func retrying(ctx workflow.Context, attempt int) (reached int, err error) {
	err = do(ctx, &reached, "fail_until", attempt)
	return
}

func hopeless(ctx workflow.Context) error {
	return do(ctx, nil, "fail_for_good")
}

func broken(workflow.Context) error {
	return temporal.NewApplicationError("out of order", "OutOfOrder")
}

func remembering(ctx workflow.Context) (remembered []string, err error) {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: time.Minute,
		HeartbeatTimeout:    time.Minute,
		RetryPolicy:         quickly(),
	})
	err = workflow.ExecuteActivity(ctx, "remember").Get(ctx, &remembered)
	return
}

// One attempt of an activity that hangs (or that no worker polls), with the timeouts given in milliseconds.
func hanging(ctx workflow.Context, timeouts map[string]int, queue string) error {
	timeout := func(name string) time.Duration { return time.Duration(timeouts[name+"_timeout"]) * time.Millisecond }
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		TaskQueue:              queue,
		StartToCloseTimeout:    timeout("start_to_close"),
		ScheduleToCloseTimeout: timeout("schedule_to_close"),
		ScheduleToStartTimeout: timeout("schedule_to_start"),
		HeartbeatTimeout:       timeout("heartbeat"),
		RetryPolicy:            &temporal.RetryPolicy{MaximumAttempts: 1},
	})
	return workflow.ExecuteActivity(ctx, "hang").Get(ctx, nil)
}

// Cancels its own activity once notified that it is running, and returns the activity's result.
func cancelling(ctx workflow.Context) (said string, err error) {
	told := false
	onSignal(ctx, "cancel_it", func(any) { told = true })
	activity, cancel := workflow.WithCancel(workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: time.Minute,
		HeartbeatTimeout:    2 * time.Second,
		WaitForCancellation: true,
	}))
	running := workflow.ExecuteActivity(activity, "heartbeat_until_cancelled")
	if err := workflow.Await(ctx, func() bool { return told }); err != nil {
		return "", err
	}
	cancel()
	err = running.Get(ctx, &said)
	return
}

// Runs an activity of its own while it is being cancelled, then obeys.
func stubborn(ctx workflow.Context) error {
	cancelled := workflow.Await(ctx, func() bool { return false })
	still, _ := workflow.NewDisconnectedContext(ctx)
	if err := do(still, nil, "greet", "cleanup"); err != nil {
		return err
	}
	return cancelled
}

func elsewhere(ctx workflow.Context) (result string, err error) {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{ActivityID: "elsewhere", StartToCloseTimeout: time.Minute})
	err = workflow.ExecuteActivity(ctx, "complete_elsewhere").Get(ctx, &result)
	return
}

func local(ctx workflow.Context, name string) (told string, err error) {
	ctx = workflow.WithLocalActivityOptions(ctx, workflow.LocalActivityOptions{StartToCloseTimeout: time.Minute})
	err = workflow.ExecuteLocalActivity(ctx, greet, name).Get(ctx, &told)
	return
}

func throughGate(ctx workflow.Context, gate string) (said string, err error) {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{
		StartToCloseTimeout: 10 * time.Second,
		RetryPolicy:         quickly(),
	})
	err = workflow.ExecuteActivity(ctx, "gated", gate).Get(ctx, &said)
	return
}

// What a failover interrupts: two activities, one of them retrying, a timer, a signal and a query.
func journey(ctx workflow.Context, name string) (string, error) {
	place, ticket := "leaving", ""
	if err := answer(ctx, "place", &place); err != nil {
		return "", err
	}
	onSignal(ctx, "board", func(given string) { ticket = given })
	var told string
	if err := do(ctx, &told, "greet", name); err != nil {
		return "", err
	}
	place = "platform"
	if err := workflow.Await(ctx, func() bool { return ticket != "" }); err != nil {
		return "", err
	}
	place = "train"
	if err := workflow.Sleep(ctx, 100*time.Millisecond); err != nil {
		return "", err
	}
	var attempt int
	if err := do(ctx, &attempt, "fail_until", 3); err != nil {
		return "", err
	}
	place = "arrived"
	return fmt.Sprintf("%s Ticket %s, attempt %d", told, ticket, attempt), nil
}

// A balance that updates change, until one closes the account.
func account(ctx workflow.Context) (int, error) {
	balance, closed := 0, false
	deposit := func(_ workflow.Context, amount int) (int, error) {
		balance += amount
		return balance, nil
	}
	check := func(_ workflow.Context, amount int) error {
		if amount <= 0 {
			return temporal.NewApplicationError("nothing to deposit", "Nothing")
		}
		return nil
	}
	transfer := func(ctx workflow.Context, amount int) (string, error) {
		var told string
		if err := do(ctx, &told, "greet", "bank"); err != nil {
			return "", err
		}
		balance += amount
		return fmt.Sprintf("%s %d", told, balance), nil
	}
	overdraw := func(workflow.Context) error { return temporal.NewApplicationError("no credit", "Poor") }
	end := func(workflow.Context) error {
		closed = true
		return nil
	}
	err := errors.Join(
		answer(ctx, "funds", &balance),
		workflow.SetUpdateHandlerWithOptions(ctx, "deposit", deposit, workflow.UpdateHandlerOptions{Validator: check}),
		workflow.SetUpdateHandler(ctx, "transfer", transfer),
		workflow.SetUpdateHandler(ctx, "overdraw", overdraw),
		workflow.SetUpdateHandler(ctx, "close", end),
	)
	if err != nil {
		return 0, err
	}
	err = workflow.Await(ctx, func() bool { return closed && workflow.AllHandlersFinished(ctx) })
	return balance, err
}

// Sets its search attribute `Stage` to what signals say, until one says that it is enough.
func labelled(ctx workflow.Context) error {
	finished := false
	onSignal(ctx, "enter", func(stage string) {
		attribute := temporal.NewSearchAttributeKeyKeyword("Stage").ValueSet(stage)
		if err := workflow.UpsertTypedSearchAttributes(ctx, attribute); err != nil {
			panic(err)
		}
	})
	onSignal(ctx, "finish", func(any) { finished = true })
	return workflow.Await(ctx, func() bool { return finished })
}

// Ends with what a signal brings.
func part(ctx workflow.Context) (string, error) {
	var brought string
	onSignal(ctx, "bring", func(thing string) { brought = thing })
	err := workflow.Await(ctx, func() bool { return brought != "" })
	return "part " + brought, err
}

// Starts children, signals them through both kinds of handle, and cancels the last one.
func family(ctx workflow.Context, waits bool) ([]string, error) {
	mayGoOn := false
	onSignal(ctx, "go_on", func(any) { mayGoOn = true })
	id := workflow.GetInfo(ctx).WorkflowExecution.ID
	last, cancel := workflow.WithCancel(ctx)
	var children []workflow.ChildWorkflowFuture
	for number, ctx := range []workflow.Context{ctx, ctx, last} {
		ctx = workflow.WithChildOptions(ctx, workflow.ChildWorkflowOptions{
			WorkflowID:          fmt.Sprintf("%s-%d", id, number),
			WaitForCancellation: true,
		})
		child := workflow.ExecuteChildWorkflow(ctx, "Part")
		if err := child.GetChildWorkflowExecution().Get(ctx, nil); err != nil {
			return nil, err
		}
		children = append(children, child)
	}
	if err := workflow.Await(ctx, func() bool { return !waits || mayGoOn }); err != nil {
		return nil, err
	}
	if err := children[0].SignalChildWorkflow(ctx, "bring", "one").Get(ctx, nil); err != nil {
		return nil, err
	}
	if err := workflow.SignalExternalWorkflow(ctx, id+"-1", "", "bring", "two").Get(ctx, nil); err != nil {
		return nil, err
	}
	cancel()
	results := make([]string, 2)
	for number := range results {
		if err := children[number].Get(ctx, &results[number]); err != nil {
			return nil, err
		}
	}
	if err := children[2].Get(ctx, nil); temporal.IsCanceledError(err) {
		results = append(results, "cancelled")
	}
	if err := workflow.SignalExternalWorkflow(ctx, id+"-nobody", "", "bring", "nothing").Get(ctx, nil); err != nil {
		results = append(results, "nobody")
	}
	return results, nil
}
