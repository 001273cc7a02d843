package shop

import (
	"os"
	"testing"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/worker"
)

// An ordinary test, which knows nothing of regions: `meridian test ../payment.yaml -- go test`.
// It fails there, and passes with IDEMPOTENT=1.
func TestTheCustomerPaysOnce(t *testing.T) {
	c, err := client.Dial(client.Options{HostPort: os.Getenv("TEMPORAL_ADDRESS"), Namespace: os.Getenv("TEMPORAL_NAMESPACE")})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	shop, w := &Shop{IsIdempotent: os.Getenv("IDEMPOTENT") == "1"}, worker.New(c, "shop", worker.Options{})
	shop.Register(w)
	if err := w.Start(); err != nil {
		t.Fatal(err)
	}
	defer w.Stop()

	run, err := c.ExecuteWorkflow(t.Context(), client.StartWorkflowOptions{ID: "order-1", TaskQueue: "shop"}, Order, 4200)
	if err != nil {
		t.Fatal(err)
	}
	var result string
	if err := run.Get(t.Context(), &result); err != nil || result != "shipped" {
		t.Fatal(result, err)
	}
	if payments := shop.Provider.Payments(); len(payments) != 1 {
		t.Errorf("charged %d times: %v", len(payments), payments)
	}
}
