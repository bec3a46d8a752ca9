// Starts the image with Testcontainers for Go, and produces and consumes a record.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func roundTrip(name string, options ...testcontainers.ContainerCustomizer) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	container, err := kafka.Run(ctx, os.Args[1], options...)
	defer testcontainers.TerminateContainer(container, testcontainers.StopTimeout(0))
	if err != nil {
		return err
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(name)}).FirstErr(); err != nil {
		return err
	}
	fetches := client.PollFetches(ctx)
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != name {
		return fmt.Errorf("consumed %v, errors %v", records, fetches.Errors())
	}
	fmt.Println("ok", name)
	return nil
}

func main() {
	if err := roundTrip("default"); err != nil {
		log.Fatal(err)
	}
	if err := roundTrip("cluster-id", kafka.WithClusterID("test-cluster")); err != nil {
		log.Fatal(err)
	}
}
