// Package shop has an order that is paid for and shipped. Without an idempotency key, a failover can charge the
// customer twice.
package shop

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.temporal.io/sdk/activity"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// PaymentProvider stands for an outside service.
type PaymentProvider struct {
	lock     sync.Mutex
	payments []int
	keys     []string
}

// Charge books a payment, unless it has seen its key.
func (p *PaymentProvider) Charge(cents int, key string) {
	p.lock.Lock()
	defer p.lock.Unlock()
	if key == "" || !slices.Contains(p.keys, key) {
		p.payments, p.keys = append(p.payments, cents), append(p.keys, key)
	}
}

// Payments returns what has been booked.
func (p *PaymentProvider) Payments() []int {
	p.lock.Lock()
	defer p.lock.Unlock()
	return slices.Clone(p.payments)
}

// Shop has the activities.
type Shop struct {
	Provider     PaymentProvider
	IsIdempotent bool
}

// Register adds the workflow and its activities to a worker.
func (s *Shop) Register(w worker.Worker) {
	w.RegisterWorkflow(Order)
	w.RegisterActivityWithOptions(s.charge, activity.RegisterOptions{Name: "charge"})
	w.RegisterActivityWithOptions(s.ship, activity.RegisterOptions{Name: "ship"})
}

func (s *Shop) charge(ctx context.Context, cents int) error {
	key := ""
	if s.IsIdempotent {
		// The workflow ID is the same in every attempt, run and region.
		key = activity.GetInfo(ctx).WorkflowExecution.ID + "/charge"
	}
	s.Provider.Charge(cents, key)
	return nil
}

func (s *Shop) ship(context.Context) (string, error) {
	return "shipped", nil
}

// Order is the workflow.
func Order(ctx workflow.Context, cents int) (string, error) {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{StartToCloseTimeout: 5 * time.Second})
	if err := workflow.ExecuteActivity(ctx, "charge", cents).Get(ctx, nil); err != nil {
		return "", err
	}
	var result string
	err := workflow.ExecuteActivity(ctx, "ship").Get(ctx, &result)
	return result, err
}
