package main

import (
	"context"
	"sync"
	"time"

	"go.temporal.io/sdk/activity"
	"go.temporal.io/sdk/temporal"
)

// What `gated` waits for; the driver's operation `open_gate` opens them.
var gates = newGates()

func greet(_ context.Context, name string) (string, error) {
	return "Hello, " + name + "!", nil
}

// Fails until the given attempt, and returns its number.
func failUntil(ctx context.Context, attempt int32) (int32, error) {
	if now := activity.GetInfo(ctx).Attempt; now < attempt {
		return 0, temporal.NewApplicationError("too early", "TooEarly")
	}
	return activity.GetInfo(ctx).Attempt, nil
}

func failForGood(context.Context) error {
	return temporal.NewNonRetryableApplicationError("no use trying again", "Hopeless", nil)
}

// Heartbeats on its first attempt, then fails; the second attempt returns the first one's heartbeat details.
func remember(ctx context.Context) ([]string, error) {
	if activity.GetInfo(ctx).Attempt == 1 {
		activity.RecordHeartbeat(ctx, "half", "way")
		return nil, temporal.NewApplicationError("retry me", "Retry")
	}
	var first, second string
	err := activity.GetHeartbeatDetails(ctx, &first, &second)
	return []string{first, second}, err
}

// Never ends by itself, never heartbeats.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func heartbeatUntilCancelled(ctx context.Context) (string, error) {
	for {
		activity.RecordHeartbeat(ctx)
		select {
		case <-ctx.Done():
			return "noticed", nil
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func completeElsewhere(context.Context) (string, error) {
	return "", activity.ErrResultPending
}

func gated(ctx context.Context, gate string) (string, error) {
	select {
	case <-gates.of(gate):
		return "through " + gate, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

type allGates struct {
	lock sync.Mutex
	all  map[string]chan struct{}
}

func newGates() *allGates {
	return &allGates{all: map[string]chan struct{}{}}
}

func (gates *allGates) of(name string) chan struct{} {
	gates.lock.Lock()
	defer gates.lock.Unlock()
	if gates.all[name] == nil {
		gates.all[name] = make(chan struct{})
	}
	return gates.all[name]
}

func (gates *allGates) open(name string) {
	gate := gates.of(name)
	gates.lock.Lock()
	defer gates.lock.Unlock()
	select {
	case <-gate:
	default:
		close(gate)
	}
}
