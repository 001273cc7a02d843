package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"go.temporal.io/api/common/v1"
	"go.temporal.io/api/enums/v1"
	"go.temporal.io/api/history/v1"
	"go.temporal.io/api/workflowservice/v1"
	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/log"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
	"google.golang.org/grpc/metadata"
)

// A call and its arguments.
type request struct {
	Call       uint64         `json:"call"`
	Do         string         `json:"do"`
	Name       string         `json:"name"`
	Address    string         `json:"address"`
	Queue      string         `json:"queue"`
	Cache      *int           `json:"cache"`
	ID         string         `json:"id"`
	Run        string         `json:"run"`
	Workflow   string         `json:"workflow"`
	Args       []any          `json:"args"`
	Timeout    int            `json:"timeout"`
	Reuse      string         `json:"reuse"`
	Conflict   string         `json:"conflict"`
	Signal     string         `json:"signal"`
	Cron       string         `json:"cron"`
	Attributes map[string]any `json:"attributes"`
	Eager      bool           `json:"eager"`
	Update     string         `json:"update"`
	Event      int64          `json:"event"`
	Activity   string         `json:"activity"`
	Result     any            `json:"result"`
	Query      string         `json:"query"`
	Gate       string         `json:"gate"`
	Token      string         `json:"token"`
	Every      int            `json:"every"`
}

// What a request can ask for.
var operations = map[string]func(*driver, *request) (any, error){
	"work":              (*driver).work,
	"work_on_ledgers":   (*driver).workOnLedgers,
	"stop":              (*driver).stop,
	"renew":             (*driver).renew,
	"start":             (*driver).start,
	"execute_activity":  (*driver).executeActivity,
	"schedule":          (*driver).schedule,
	"unschedule":        (*driver).unschedule,
	"result":            (*driver).result,
	"signal":            (*driver).signal,
	"update":            (*driver).update,
	"update_with_start": (*driver).updateWithStart,
	"query":             (*driver).query,
	"cancel":            (*driver).cancel,
	"terminate":         (*driver).terminate,
	"reset":             (*driver).reset,
	"replay":            (*driver).replay,
	"status":            (*driver).status,
	"pending":           (*driver).pending,
	"complete_activity": (*driver).completeActivity,
	"list":              (*driver).list,
	"count":             (*driver).count,
	"serve":             (*driver).serve,
	"deploy":            (*driver).deploy,
	"open_gate":         (*driver).openGate,
}

// Clients by address, and workers by name.
type driver struct {
	lock    sync.Mutex
	clients map[string]client.Client
	workers map[string]func()
	token   atomic.Value
}

func newDriver() *driver {
	made := &driver{clients: map[string]client.Client{}, workers: map[string]func(){}}
	made.token.Store(os.Getenv("TEMPORAL_API_KEY"))
	return made
}

// Show another token from now on, without a new connection.
func (driver *driver) renew(request *request) (any, error) {
	driver.token.Store(request.Token)
	return nil, nil
}

func (driver *driver) client(address string) (client.Client, error) {
	driver.lock.Lock()
	defer driver.lock.Unlock()
	if known := driver.clients[address]; known != nil {
		return known, nil
	}
	security, err := security()
	if err != nil {
		return nil, err
	}
	options := client.Options{
		HostPort:          address,
		Logger:            logger(),
		ConnectionOptions: client.ConnectionOptions{TLS: security},
	}
	if driver.token.Load() != "" {
		options.Credentials = client.NewAPIKeyDynamicCredentials(func(context.Context) (string, error) {
			return driver.token.Load().(string), nil
		})
	}
	made, err := client.Dial(options)
	if err == nil {
		driver.clients[address] = made
	}
	return made, err
}

// What the environment says, in the variables of the published CLI.
func security() (*tls.Config, error) {
	authority := os.Getenv("TEMPORAL_TLS_SERVER_CA_CERT_PATH")
	if authority == "" {
		return nil, nil
	}
	certificate, err := os.ReadFile(authority)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: os.Getenv("TEMPORAL_TLS_SERVER_NAME")}
	if !config.RootCAs.AppendCertsFromPEM(certificate) {
		return nil, fmt.Errorf("%s has no certificate", authority)
	}
	if own := os.Getenv("TEMPORAL_TLS_CLIENT_CERT_PATH"); own != "" {
		pair, err := tls.LoadX509KeyPair(own, os.Getenv("TEMPORAL_TLS_CLIENT_KEY_PATH"))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// Start the worker `name` on a queue of the server at `address`.
func (driver *driver) work(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	working := worker.New(client, request.Queue, worker.Options{})
	register(working)
	working.RegisterWorkflow(Customer)
	registerActivities(working)
	if err := working.Start(); err != nil {
		return nil, err
	}
	stop := working.Stop
	if request.Cache != nil && *request.Cache == 0 {
		stop = withoutCache(working)
	}
	driver.lock.Lock()
	defer driver.lock.Unlock()
	driver.workers[request.Name] = stop
	return nil, nil
}

// All workers of a process share one cache of workflows. It is emptied again and again while this one runs.
func withoutCache(working worker.Worker) func() {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(time.Millisecond):
				worker.PurgeStickyWorkflowCache()
			}
		}
	}()
	return func() {
		close(stopped)
		working.Stop()
	}
}

func (driver *driver) stop(request *request) (any, error) {
	driver.lock.Lock()
	stop := driver.workers[request.Name]
	delete(driver.workers, request.Name)
	driver.lock.Unlock()
	if stop == nil {
		return nil, fmt.Errorf("there is no worker %s", request.Name)
	}
	stop()
	return nil, nil
}

// Start a workflow, with `signal` by signal-with-start; returns the run id.
func (driver *driver) start(request *request) (any, error) {
	there, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	options := client.StartWorkflowOptions{
		ID:                       request.ID,
		TaskQueue:                request.Queue,
		WorkflowExecutionTimeout: time.Duration(request.Timeout) * time.Millisecond,
		CronSchedule:             request.Cron,
		EnableEagerStart:         request.Eager,
		TypedSearchAttributes:    attributes(request.Attributes),

		WorkflowExecutionErrorWhenAlreadyStarted: true,
	}
	if request.Reuse != "" {
		reuse, err := enums.WorkflowIdReusePolicyFromString("WORKFLOW_ID_REUSE_POLICY_" + request.Reuse)
		if err != nil {
			return nil, err
		}
		options.WorkflowIDReusePolicy = reuse
	}
	if request.Conflict != "" {
		conflict, err := enums.WorkflowIdConflictPolicyFromString("WORKFLOW_ID_CONFLICT_POLICY_" + request.Conflict)
		if err != nil {
			return nil, err
		}
		options.WorkflowIDConflictPolicy = conflict
	}
	var run client.WorkflowRun
	if request.Signal != "" {
		run, err = there.SignalWithStartWorkflow(
			context.Background(), request.ID, request.Signal, nil, options, request.Workflow, request.Args...)
	} else {
		run, err = there.ExecuteWorkflow(context.Background(), options, request.Workflow, request.Args...)
	}
	if err != nil {
		return nil, err
	}
	return run.GetRunID(), nil
}

// Start a workflow at a fixed interval, whether or not others still run.
// Run an activity without a workflow.
func (driver *driver) executeActivity(request *request) (any, error) {
	there, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	options := client.StartActivityOptions{
		ID: request.ID, TaskQueue: request.Queue, StartToCloseTimeout: 30 * time.Second,
	}
	started, err := there.ExecuteActivity(context.Background(), options, request.Activity, request.Args...)
	if err != nil {
		return nil, err
	}
	var result any
	err = started.Get(context.Background(), &result)
	return result, err
}

func (driver *driver) schedule(request *request) (any, error) {
	there, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	every := client.ScheduleIntervalSpec{Every: time.Duration(request.Every) * time.Second}
	_, err = there.ScheduleClient().Create(context.Background(), client.ScheduleOptions{
		ID:      request.ID,
		Spec:    client.ScheduleSpec{Intervals: []client.ScheduleIntervalSpec{every}},
		Overlap: enums.SCHEDULE_OVERLAP_POLICY_ALLOW_ALL,
		Action: &client.ScheduleWorkflowAction{
			ID: request.ID, Workflow: request.Workflow, Args: request.Args, TaskQueue: request.Queue,
		},
	})
	return nil, err
}

func (driver *driver) unschedule(request *request) (any, error) {
	there, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return nil, there.ScheduleClient().GetHandle(context.Background(), request.ID).Delete(context.Background())
}

// Search attributes: a text is a Keyword, a number an Int, a list a KeywordList.
func attributes(values map[string]any) temporal.SearchAttributes {
	var updates []temporal.SearchAttributeUpdate
	for name, value := range values {
		switch value := value.(type) {
		case string:
			updates = append(updates, temporal.NewSearchAttributeKeyKeyword(name).ValueSet(value))
		case float64:
			updates = append(updates, temporal.NewSearchAttributeKeyInt64(name).ValueSet(int64(value)))
		case []any:
			words := make([]string, len(value))
			for place, word := range value {
				words[place] = fmt.Sprint(word)
			}
			updates = append(updates, temporal.NewSearchAttributeKeyKeywordList(name).ValueSet(words))
		}
	}
	return temporal.NewSearchAttributes(updates...)
}

// The result of a workflow, or {"failure": how it ended}.
func (driver *driver) result(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	var result any
	err = client.GetWorkflow(context.Background(), request.ID, "").Get(context.Background(), &result)
	return outcome(result, err)
}

func outcome(result any, err error) (any, error) {
	if err == nil {
		return result, nil
	}
	if told := told(err); told != "" {
		return map[string]string{"failure": told}, nil
	}
	return nil, err
}

// A failure and its causes in words that are the same for every SDK; empty when the workflow did not fail.
func told(err error) string {
	var activity *temporal.ActivityError
	var application *temporal.ApplicationError
	var timeout *temporal.TimeoutError
	var cancelled *temporal.CanceledError
	var terminated *temporal.TerminatedError
	switch {
	case errors.As(err, &activity):
		return "activity: " + told(activity.Unwrap())
	case errors.As(err, &application):
		return fmt.Sprintf("application %s: %s", application.Type(), application.Message())
	case errors.As(err, &timeout):
		return "timeout " + shouted(timeout.TimeoutType().String())
	case errors.As(err, &cancelled):
		return "canceled"
	case errors.As(err, &terminated):
		return "terminated"
	default:
		return ""
	}
}

// StartToClose as START_TO_CLOSE.
func shouted(name string) string {
	var words strings.Builder
	for place, letter := range name {
		if place > 0 && letter >= 'A' && letter <= 'Z' {
			words.WriteByte('_')
		}
		words.WriteRune(letter)
	}
	return strings.ToUpper(words.String())
}

func first(args []any) any {
	if len(args) == 0 {
		return nil
	}
	return args[0]
}

func (driver *driver) signal(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return nil, client.SignalWorkflow(context.Background(), request.ID, "", request.Name, first(request.Args))
}

func updateOptions(request *request) client.UpdateWorkflowOptions {
	return client.UpdateWorkflowOptions{
		WorkflowID:   request.ID,
		UpdateID:     request.Update,
		UpdateName:   request.Name,
		Args:         request.Args,
		WaitForStage: client.WorkflowUpdateStageCompleted,
	}
}

// The result of an update, or {"failure": how it ended}. `update` is its id.
func (driver *driver) update(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	update, err := client.UpdateWorkflow(context.Background(), updateOptions(request))
	if err != nil {
		return outcome(nil, err)
	}
	var result any
	err = update.Get(context.Background(), &result)
	return outcome(result, err)
}

// The result of an update that starts its workflow if it does not run.
func (driver *driver) updateWithStart(request *request) (any, error) {
	there, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	start := client.StartWorkflowOptions{
		ID:                       request.ID,
		TaskQueue:                request.Queue,
		WorkflowIDConflictPolicy: enums.WORKFLOW_ID_CONFLICT_POLICY_USE_EXISTING,
	}
	update, err := there.UpdateWithStartWorkflow(context.Background(), client.UpdateWithStartWorkflowOptions{
		StartWorkflowOperation: there.NewWithStartWorkflowOperation(start, request.Workflow),
		UpdateOptions:          updateOptions(request),
	})
	if err != nil {
		return nil, err
	}
	var result any
	err = update.Get(context.Background(), &result)
	return result, err
}

func (driver *driver) query(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	value, err := client.QueryWorkflow(context.Background(), request.ID, "", request.Name)
	if err != nil {
		return nil, err
	}
	var result any
	err = value.Get(&result)
	return result, err
}

func (driver *driver) cancel(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return nil, client.CancelWorkflow(context.Background(), request.ID, "")
}

func (driver *driver) terminate(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return nil, client.TerminateWorkflow(context.Background(), request.ID, "", "by the test")
}

// Reset the current run to an event; returns the new run.
func (driver *driver) reset(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	reset, err := client.ResetWorkflowExecution(context.Background(), &workflowservice.ResetWorkflowExecutionRequest{
		Namespace:                 "default",
		WorkflowExecution:         &common.WorkflowExecution{WorkflowId: request.ID},
		Reason:                    "by the test",
		WorkflowTaskFinishEventId: request.Event,
		RequestId:                 uuid.NewString(),
	})
	return reset.GetRunId(), err
}

// Replay the history that the server itself has; fails if the workflow would have done anything else.
func (driver *driver) replay(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	ctx := metadata.AppendToOutgoingContext(context.Background(), "xdc-redirection", "false")
	whole := &history.History{}
	page := &workflowservice.GetWorkflowExecutionHistoryRequest{
		Namespace: "default",
		Execution: &common.WorkflowExecution{WorkflowId: request.ID, RunId: request.Run},
	}
	for {
		read, err := client.WorkflowService().GetWorkflowExecutionHistory(ctx, page)
		if err != nil {
			return nil, err
		}
		whole.Events = append(whole.Events, read.History.Events...)
		if page.NextPageToken = read.NextPageToken; len(page.NextPageToken) == 0 {
			break
		}
	}
	replayer := worker.NewWorkflowReplayer()
	register(replayer)
	replayer.RegisterWorkflow(Ledger)
	execution := workflow.Execution{ID: request.ID, RunID: request.Run}
	options := worker.ReplayWorkflowHistoryOptions{OriginalExecution: execution}
	return nil, replayer.ReplayWorkflowHistoryWithOptions(logger(), whole, options)
}

func (driver *driver) describe(request *request) (*workflowservice.DescribeWorkflowExecutionResponse, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return client.DescribeWorkflowExecution(context.Background(), request.ID, "")
}

func (driver *driver) status(request *request) (any, error) {
	description, err := driver.describe(request)
	if err != nil {
		return nil, err
	}
	return shouted(description.WorkflowExecutionInfo.Status.String()), nil
}

// The ids of the pending activities that are with a worker.
func (driver *driver) pending(request *request) (any, error) {
	description, err := driver.describe(request)
	if err != nil {
		return nil, err
	}
	ids := []string{}
	for _, activity := range description.PendingActivities {
		if activity.LastStartedTime != nil {
			ids = append(ids, activity.ActivityId)
		}
	}
	return ids, nil
}

func (driver *driver) completeActivity(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	return nil, client.CompleteActivityByID(
		context.Background(), "default", request.ID, "", request.Activity, request.Result, nil)
}

func (driver *driver) list(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	ids := []string{}
	page := &workflowservice.ListWorkflowExecutionsRequest{Query: request.Query}
	for {
		read, err := client.ListWorkflow(context.Background(), page)
		if err != nil {
			return nil, err
		}
		for _, execution := range read.Executions {
			ids = append(ids, execution.Execution.WorkflowId)
		}
		if page.NextPageToken = read.NextPageToken; len(page.NextPageToken) == 0 {
			return ids, nil
		}
	}
}

func (driver *driver) count(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	counted, err := client.CountWorkflow(
		context.Background(), &workflowservice.CountWorkflowExecutionsRequest{Query: request.Query})
	return counted.GetCount(), err
}

func (driver *driver) openGate(request *request) (any, error) {
	gates.open(request.Gate)
	return nil, nil
}

// Standard output is reserved for responses.
func logger() log.Logger {
	return log.NewStructuredLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
}
