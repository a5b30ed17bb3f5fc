package orders

import (
	"context"
	"encoding/json"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// startBroker starts a broker that runs until the test ends, and returns its address.
func startBroker(t *testing.T) string {
	t.Helper()
	broker := exec.Command("chronik", "start", "--ephemeral", "--stop-with-parent",
		"--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--ready-file", "-")
	broker.Stderr = t.Output()
	stdout, err := broker.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := broker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		broker.Process.Signal(syscall.SIGTERM)
		broker.Wait()
	})

	var ready struct {
		BootstrapServers string `json:"bootstrap_servers"`
	}
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		t.Fatalf("chronik did not become ready: %v", err)
	}
	return ready.BootstrapServers
}

func TestOrderIsDelivered(t *testing.T) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(startBroker(t)),
		kgo.AllowAutoTopicCreation(),
		kgo.DefaultProduceTopic("orders"),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	if err := client.ProduceSync(ctx, kgo.StringRecord("book")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		t.Fatal(err)
	}
	if got := string(fetches.Records()[0].Value); got != "book" {
		t.Errorf("consumed %q, want %q", got, "book")
	}
}
