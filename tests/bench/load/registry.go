package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The three formats of a schema of 300 to 450 bytes, with a place for a number that makes it distinct.
var schemaTemplates = []struct{ format, text string }{
	{"AVRO", `{"type":"record","name":"Order%d","namespace":"com.example.shop","fields":[{"name":"id","type":"long"},` +
		`{"name":"customer","type":"string"},{"name":"created","type":{"type":"long","logicalType":"timestamp-millis"}},` +
		`{"name":"cents","type":"long"},{"name":"coupon","type":["null","string"],"default":null},` +
		`{"name":"tags","type":{"type":"array","items":"string"}},{"name":"paid","type":"boolean","default":false}]}`},
	{"PROTOBUF", "syntax = \"proto3\";\npackage com.example.shop;\n\nmessage Order%d {\n  int64 id = 1;\n" +
		"  string customer = 2;\n  int64 created = 3;\n  int64 cents = 4;\n  optional string coupon = 5;\n" +
		"  repeated string tags = 6;\n  repeated Line lines = 7;\n\n" +
		"  message Line {\n    string product = 1;\n    int32 count = 2;\n    int64 cents = 3;\n  }\n}\n"},
	{"JSON", `{"$schema":"http://json-schema.org/draft-07/schema#","title":"Order%d","type":"object","properties":{` +
		`"id":{"type":"integer"},"customer":{"type":"string"},"created":{"type":"string","format":"date-time"},` +
		`"cents":{"type":"integer","minimum":0},"coupon":{"type":["null","string"]},` +
		`"tags":{"type":"array","items":{"type":"string"}}},"required":["id","customer"],"additionalProperties":false}`},
}

// schema is the body of a registration. The formats take turns.
func schema(number int) told {
	template := schemaTemplates[number%len(schemaTemplates)]
	return told{"schemaType": template.format, "schema": fmt.Sprintf(template.text, number)}
}

// loadSchemas produces the schemas with the ids 1 to -records to -topic, in Confluent's format, each in its own subject.
func loadSchemas(ctx context.Context, s *settings) (told, error) {
	client, err := producer(s)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	records := make([]*kgo.Record, s.records)
	for index := range records {
		id := index + 1
		subject := fmt.Sprintf("orders-%d-value", id)
		fields := schema(id)
		fields["subject"], fields["version"], fields["id"], fields["deleted"] = subject, 1, id, false
		value, err := json.Marshal(fields)
		if err != nil {
			return nil, err
		}
		key := fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject)
		records[index] = &kgo.Record{Topic: s.topic, Key: key, Value: value}
	}
	return told{"schemas": s.records}, client.ProduceSync(ctx, records...).FirstErr()
}

// register posts new schemas to new subjects at -http, one at a time, for -seconds. Like franz-go in `sync`, net/http
// passes each request between goroutines.
func register(ctx context.Context, s *settings) (told, error) {
	client := http.Client{Transport: &http.Transport{}}
	first := int(time.Now().UnixMicro())
	// The first request opens the connection, and is not measured.
	if err := registerOne(ctx, &client, s.http, first); err != nil {
		return nil, err
	}
	began, spent, count := time.Now(), cpuSeconds(), 0
	for time.Since(began).Seconds() < s.seconds {
		count++
		if err := registerOne(ctx, &client, s.http, first+count); err != nil {
			return nil, err
		}
	}
	return told{"acked": count, "seconds": time.Since(began).Seconds(), "client_cpu_seconds": cpuSeconds() - spent}, nil
}

func registerOne(ctx context.Context, client *http.Client, address string, number int) error {
	body, err := json.Marshal(schema(number))
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s/subjects/orders-%d-value/versions", address, number)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("POST %s: %s: %s", url, response.Status, answer)
	}
	return err
}

// get requests -path from -http for -seconds, on -clients connections with one request in flight each. A final `/N` in
// the path stands for a random number from 1 to -records.
func get(ctx context.Context, s *settings) (told, error) {
	var answered atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, s.clients)
	began, spent := time.Now(), cpuSeconds()
	end := began.Add(time.Duration(s.seconds * float64(time.Second)))
	for index := range errs {
		running.Go(func() { errs[index] = getUntil(ctx, s, end, &answered) })
	}
	running.Wait()
	took := time.Since(began).Seconds()
	return told{"acked": answered.Load(), "seconds": took, "client_cpu_seconds": cpuSeconds() - spent}, errors.Join(errs...)
}

// getUntil writes and reads HTTP itself, because net/http takes more CPU for a request than the broker does.
func getUntil(ctx context.Context, s *settings, end time.Time, answered *atomic.Int64) error {
	connection, err := net.Dial("tcp", s.http)
	if err != nil {
		return err
	}
	defer connection.Close()
	defer context.AfterFunc(ctx, func() { connection.Close() })()
	reader := bufio.NewReader(connection)
	start, isNumbered := strings.CutSuffix("GET "+s.path, "/N")
	rest := " HTTP/1.1\r\nHost: " + s.http + "\r\n\r\n"
	var request []byte
	for time.Now().Before(end) {
		request = append(request[:0], start...)
		if isNumbered {
			request = strconv.AppendInt(append(request, '/'), 1+rand.Int64N(int64(s.records)), 10)
		}
		request = append(request, rest...)
		if _, err := connection.Write(request); err != nil {
			return err
		}
		if err := skipResponse(reader); err != nil {
			return fmt.Errorf("%q: %w", request, err)
		}
		answered.Add(1)
	}
	return nil
}

// skipResponse reads a response, which must have the status 200 and a length.
func skipResponse(reader *bufio.Reader) error {
	line, err := reader.ReadSlice('\n')
	if err == nil && !bytes.HasPrefix(line, []byte("HTTP/1.1 200")) {
		return fmt.Errorf("got %q", line)
	}
	length := -1
	for err == nil && len(line) > len("\r\n") {
		line, err = reader.ReadSlice('\n')
		if value, found := bytes.CutPrefix(line, []byte("content-length:")); found && err == nil {
			length, err = strconv.Atoi(string(bytes.TrimSpace(value)))
		}
	}
	if err == nil {
		_, err = reader.Discard(length)
	}
	return err
}
