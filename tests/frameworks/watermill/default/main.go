// Writes an invoice for each order, with Watermill's default settings.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/plugin"
)

func bill(input *message.Message) ([]*message.Message, error) {
	var order struct {
		ID    string
		Cents int
	}
	if err := json.Unmarshal(input.Payload, &order); err != nil {
		return nil, err
	}
	invoice, err := json.Marshal(map[string]any{"order": order.ID, "cents": order.Cents})
	return []*message.Message{message.NewMessage(watermill.NewUUID(), invoice)}, err
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	brokers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	logger := watermill.NewStdLogger(false, false)
	subscriber := must(kafka.NewSubscriber(kafka.SubscriberConfig{
		Brokers: brokers, Unmarshaler: kafka.DefaultMarshaler{}, ConsumerGroup: "billing",
	}, logger))
	publisher := must(kafka.NewPublisher(kafka.PublisherConfig{Brokers: brokers, Marshaler: kafka.DefaultMarshaler{}}, logger))

	router := must(message.NewRouter(message.RouterConfig{}, logger))
	router.AddPlugin(plugin.SignalsHandler)
	router.AddHandler("billing", "orders", subscriber, "invoices", publisher, bill)
	if err := router.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
