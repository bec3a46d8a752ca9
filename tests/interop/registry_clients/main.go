// Registers schemas and encodes values, or decodes records, with franz-go's sr package.
package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

type job struct {
	URL, Topic, Reference string
	Type                  sr.SchemaType
	References            []sr.SchemaReference
	Versions              []string
	Values                []json.RawMessage
	Records               [][]byte
}

type order struct {
	Amount   int `avro:"amount" json:"amount"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
	Note string `avro:"note" json:"note,omitempty"`
}

var ctx = context.Background()

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// serdeFor builds a codec between JSON and the wire format from the schema texts that the registry returns.
func serdeFor(client *sr.Client, id int) *sr.Serde {
	schema := must(client.SchemaByID(ctx, id))
	reference := schema.References[0]
	referenced := must(client.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema
	encode := func(text []byte) ([]byte, error) { return text, nil }
	decode := encode
	var options []sr.EncodingOpt
	switch schema.Type {
	case sr.TypeAvro:
		cache := &avro.SchemaCache{}
		must(avro.ParseWithCache(referenced, "", cache))
		parsed := must(avro.ParseWithCache(schema.Schema, "", cache))
		var value order
		encode = func(text []byte) ([]byte, error) {
			check(json.Unmarshal(text, &value))
			return avro.Marshal(parsed, value)
		}
		decode = func(data []byte) ([]byte, error) {
			check(avro.Unmarshal(parsed, data, &value))
			return json.Marshal(value)
		}
	case sr.TypeProtobuf:
		sources := protocompile.SourceAccessorFromMap(map[string]string{"order.proto": schema.Schema, reference.Name: referenced})
		compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: sources}}
		message := dynamicpb.NewMessage(must(compiler.Compile(ctx, "order.proto"))[0].Messages().Get(0))
		encode = func(text []byte) ([]byte, error) {
			check(protojson.Unmarshal(text, message))
			return proto.Marshal(message)
		}
		decode = func(data []byte) ([]byte, error) {
			check(proto.Unmarshal(data, message))
			return protojson.Marshal(message)
		}
		options = append(options, sr.Index(0))
	}
	serde := sr.NewSerde()
	serde.Register(id, json.RawMessage{}, append(options,
		sr.EncodeFn(func(value any) ([]byte, error) { return encode(value.(json.RawMessage)) }),
		sr.DecodeFn(func(data []byte, value any) (err error) {
			*value.(*json.RawMessage), err = decode(data)
			return err
		}),
	)...)
	return serde
}

func main() {
	var job job
	check(json.NewDecoder(os.Stdin).Decode(&job))
	client := must(sr.NewClient(sr.URLs(job.URL)))
	var results []any
	for _, record := range job.Records {
		id, _, err := new(sr.ConfluentHeader).DecodeID(record)
		check(err)
		var value json.RawMessage
		check(serdeFor(client, id).Decode(record, &value))
		results = append(results, value)
	}
	for index, text := range job.Versions {
		must(client.CreateSchema(ctx, job.References[0].Subject, sr.Schema{Schema: job.Reference, Type: job.Type}))
		schema := sr.Schema{Schema: text, Type: job.Type, References: job.References}
		registered := must(client.CreateSchema(ctx, job.Topic+"-value", schema))
		results = append(results, must(serdeFor(client, registered.ID).Encode(job.Values[index])))
	}
	check(json.NewEncoder(os.Stdout).Encode(results))
}
