package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/log"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// runTally is the program that tests/sdk/python/tally.py describes.
func runTally(address string) error {
	identity, err := tls.LoadX509KeyPair("tls.crt", "tls.key")
	if err != nil {
		return err
	}
	authority, err := os.ReadFile("ca.crt")
	if err != nil {
		return err
	}
	secured := &tls.Config{Certificates: []tls.Certificate{identity}, RootCAs: x509.NewCertPool(), ServerName: "meridian"}
	secured.RootCAs.AppendCertsFromPEM(authority)
	connection, err := client.Dial(client.Options{
		HostPort:          address,
		Namespace:         "shop",
		ConnectionOptions: client.ConnectionOptions{TLS: secured},
		Logger:            log.NewStructuredLogger(slog.Default()),
	})
	if err != nil {
		return err
	}
	poller := worker.New(connection, "go", worker.Options{})
	poller.RegisterWorkflow(tallyWorkflow)
	poller.RegisterActivity(tallyEcho)
	if err := poller.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		go serveTally(connection, strings.Fields(lines.Text()))
	}
	return nil
}

func serveTally(connection client.Client, words []string) {
	ctx, result, err := context.Background(), "", error(nil)
	switch words[1] {
	case "open", "start":
		options := client.StartWorkflowOptions{ID: words[2], TaskQueue: "go"}
		_, err = connection.ExecuteWorkflow(ctx, options, tallyWorkflow, words[1] == "open")
	case "signal":
		err = connection.SignalWorkflow(ctx, words[2], "", "add", words[3])
	default:
		err = connection.GetWorkflow(ctx, words[2], "").Get(ctx, &result)
	}
	if err != nil {
		fmt.Printf("%s failed %q\n", words[0], err)
	} else {
		fmt.Println(words[0], "ok", result)
	}
}

func tallyWorkflow(ctx workflow.Context, waits bool) (result string, err error) {
	var items []string
	for waits && !slices.Contains(items, "close") {
		var item string
		workflow.GetSignalChannel(ctx, "add").Receive(ctx, &item)
		items = append(items, item)
	}
	ctx = workflow.WithStartToCloseTimeout(ctx, 10*time.Second)
	err = workflow.ExecuteActivity(ctx, tallyEcho, strings.Join(items, ",")).Get(ctx, &result)
	return result, err
}

func tallyEcho(text string) (string, error) {
	return text, nil
}
