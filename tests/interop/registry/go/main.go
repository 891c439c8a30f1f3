// The serializers of confluent-kafka-go, driven by ../clients.py: go-serializers URLS DESCRIPTOR_SET.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// The Avro and JSON Schema serializers derive their schemas from Customer and Order.
type Customer struct {
	Name string `avro:"name" json:"name"`
}

type Order struct {
	ID       int32    `avro:"id" json:"id"`
	Note     string   `avro:"note" json:"note"`
	Tags     []string `avro:"tags" json:"tags"`
	Customer Customer `avro:"customer" json:"customer"`
}

type record struct {
	Payload []byte            `json:"payload"`
	Headers map[string][]byte `json:"headers"`
}

type request struct {
	record
	Format  string          `json:"format"`
	Topic   string          `json:"topic"`
	Variant string          `json:"variant"`
	Value   json.RawMessage `json:"value"`
}

type serializers struct {
	client schemaregistry.Client
	order  protoreflect.MessageDescriptor
}

// must and check panic, and respond turns that into a response.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func (s serializers) serialize(r request) record {
	common := *serde.NewSerializerConfig()
	common.AutoRegisterSchemas = r.Variant == "register"
	common.UseLatestVersion = !common.AutoRegisterSchemas
	var serializer serde.Serializer
	var base *serde.BaseSerializer
	var message any = &Order{}
	check(json.Unmarshal(r.Value, message))
	switch r.Format {
	case "avro":
		avro := must(avrov2.NewSerializer(s.client, serde.ValueSerde, &avrov2.SerializerConfig{SerializerConfig: common}))
		serializer, base = avro, &avro.BaseSerializer
	case "json":
		config := &jsonschema.SerializerConfig{SerializerConfig: common, EnableValidation: true}
		text := must(jsonschema.NewSerializer(s.client, serde.ValueSerde, config))
		serializer, base = text, &text.BaseSerializer
	case "protobuf":
		binary := must(protobuf.NewSerializer(s.client, serde.ValueSerde, &protobuf.SerializerConfig{SerializerConfig: common}))
		order := dynamicpb.NewMessage(s.order)
		check(protojson.Unmarshal(r.Value, order))
		serializer, base, message = binary, &binary.BaseSerializer, order
	}
	if r.Variant == "header" {
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	}
	headers, payload, err := serializer.SerializeWithHeaders(r.Topic, message)
	check(err)
	result := record{payload, map[string][]byte{}}
	for _, header := range headers {
		result.Headers[header.Key] = header.Value
	}
	return result
}

func (s serializers) deserialize(r request) any {
	var headers []kafka.Header
	for key, value := range r.Headers {
		headers = append(headers, kafka.Header{Key: key, Value: value})
	}
	var deserializer serde.Deserializer
	var message any = &Order{}
	switch r.Format {
	case "avro":
		deserializer = must(avrov2.NewDeserializer(s.client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "json":
		deserializer = must(jsonschema.NewDeserializer(s.client, serde.ValueSerde, &jsonschema.DeserializerConfig{EnableValidation: true}))
	case "protobuf":
		deserializer = must(protobuf.NewDeserializer(s.client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		message = dynamicpb.NewMessage(s.order)
	}
	check(deserializer.DeserializeWithHeadersInto(r.Topic, headers, r.Payload, message))
	if order, isProtobuf := message.(proto.Message); isProtobuf {
		return json.RawMessage(must(protojson.Marshal(order)))
	}
	return message
}

func (s serializers) respond(r request) (response any) {
	defer func() {
		if failure := recover(); failure != nil {
			response = map[string]any{"error": fmt.Sprint(failure)}
		}
	}()
	if r.Value != nil {
		return s.serialize(r)
	}
	return map[string]any{"value": s.deserialize(r)}
}

func main() {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(os.Args[2])), &set))
	order := must(must(protodesc.NewFiles(&set)).FindDescriptorByName("shop.Order"))
	config := schemaregistry.NewConfig(os.Args[1])
	config.RetriesWaitMs, config.RetriesMaxWaitMs = 10, 20
	s := serializers{must(schemaregistry.NewClient(config)), order.(protoreflect.MessageDescriptor)}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		err := input.Decode(&r)
		if errors.Is(err, io.EOF) {
			return
		}
		check(err)
		check(output.Encode(s.respond(r)))
	}
}
