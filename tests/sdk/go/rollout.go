package main

// Workers with a version. The other SDKs have the same under the same names.

import (
	"time"

	"go.temporal.io/sdk/activity"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// Start a worker of the deployment `shop`, whose build is `name`.
func (driver *driver) deploy(request *request) (any, error) {
	client, err := driver.client(request.Address)
	if err != nil {
		return nil, err
	}
	working := worker.New(client, request.Queue, worker.Options{DeploymentOptions: worker.DeploymentOptions{
		UseVersioning:             true,
		Version:                   worker.WorkerDeploymentVersion{DeploymentName: "shop", BuildID: request.Name},
		DefaultVersioningBehavior: workflow.VersioningBehaviorPinned,
	}})
	working.RegisterWorkflowWithOptions(builds, workflow.RegisterOptions{Name: "Stays"})
	moves := workflow.RegisterOptions{Name: "Moves", VersioningBehavior: workflow.VersioningBehaviorAutoUpgrade}
	working.RegisterWorkflowWithOptions(builds, moves)
	build := func() (string, error) { return request.Name, nil }
	working.RegisterActivityWithOptions(build, activity.RegisterOptions{Name: "build"})
	driver.lock.Lock()
	defer driver.lock.Unlock()
	driver.workers[request.Name] = working.Stop
	return nil, working.Start()
}

// Which builds run an activity before and after the signal `go`.
func builds(ctx workflow.Context) (seen [2]string, err error) {
	ctx = workflow.WithStartToCloseTimeout(ctx, 10*time.Second)
	if err = workflow.ExecuteActivity(ctx, "build").Get(ctx, &seen[0]); err == nil {
		workflow.GetSignalChannel(ctx, "go").Receive(ctx, nil)
		err = workflow.ExecuteActivity(ctx, "build").Get(ctx, &seen[1])
	}
	return seen, err
}
