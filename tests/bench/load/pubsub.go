package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
)

// pubSub speaks the gRPC API of Google Pub/Sub without an SDK, to leave the processors to the brokers. The topic and its
// subscription have the same name.
type pubSub struct{ name string }

const (
	pubSubProject = "projects/bench"
	// A gRPC message begins with a flag and its length.
	grpcPrefixBytes = 5
)

func appendField(message []byte, number byte, value []byte) []byte {
	return append(binary.AppendUvarint(append(message, number<<3|2), uint64(len(value))), value...)
}

func appendNumber(message []byte, number byte, value uint64) []byte {
	return binary.AppendUvarint(append(message, number<<3), value)
}

// fields yields the values of one length-delimited field of a Protobuf message that has no fixed-size fields.
func fields(message []byte, number uint64) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(message) > 0 {
			tag, tagBytes := binary.Uvarint(message)
			length, lengthBytes := binary.Uvarint(message[tagBytes:])
			message = message[tagBytes+lengthBytes:]
			if tag&7 != 2 {
				continue
			}
			if tag>>3 == number && !yield(message[:length]) {
				return
			}
			message = message[length:]
		}
	}
}

// framed sets the length of a message that begins with space for the prefix.
func framed(message []byte) []byte {
	binary.BigEndian.PutUint32(message[1:], uint32(len(message)-grpcPrefixBytes))
	return message
}

func newHTTP2() *http.Transport {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	return transport
}

func callPubSub(ctx context.Context, transport *http.Transport, address, method string, body io.Reader) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+"/google.pubsub.v1."+method, body)
	if err != nil {
		return nil, err
	}
	request.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	return transport.RoundTrip(request)
}

// grpcStatus reads the rest of a response, and returns its error.
func grpcStatus(response *http.Response) error {
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return err
	}
	get := func(name string) string { return response.Header.Get(name) + response.Trailer.Get(name) }
	if status := get("Grpc-Status"); status != "0" {
		return fmt.Errorf("gRPC status %q: %s", status, get("Grpc-Message"))
	}
	return nil
}

func (p pubSub) sender(ctx context.Context, address string) (sendJobs, error) {
	transport, topic := newHTTP2(), []byte(pubSubProject+"/topics/"+p.name)
	return func(jobs [][]byte) error {
		request := appendField(make([]byte, grpcPrefixBytes, len(jobs)*(len(jobs[0])+16)+256), 1, topic)
		var message []byte
		for _, job := range jobs {
			message = appendField(message[:0], 1, job)
			request = appendField(request, 2, message)
		}
		response, err := callPubSub(ctx, transport, address, "Publisher/Publish", bytes.NewReader(framed(request)))
		if err != nil {
			return err
		}
		return grpcStatus(response)
	}, nil
}

func (p pubSub) receive(ctx context.Context, address string, each func([]byte)) error {
	const ackIDs, ackDeadlineSeconds, maxOutstandingMessages = 2, 5, 7
	first := appendField(make([]byte, grpcPrefixBytes), 1, []byte(pubSubProject+"/subscriptions/"+p.name))
	first = appendNumber(appendNumber(first, ackDeadlineSeconds, 60), maxOutstandingMessages, prefetched)
	later, requests := io.Pipe()
	defer context.AfterFunc(ctx, func() { requests.CloseWithError(ctx.Err()) })()
	body := io.MultiReader(bytes.NewReader(framed(first)), later)
	response, err := callPubSub(ctx, newHTTP2(), address, "Subscriber/StreamingPull", body)
	if err != nil {
		return err
	}
	var pulled []byte
	for {
		var prefix [grpcPrefixBytes]byte
		if _, err := io.ReadFull(response.Body, prefix[:]); err != nil {
			requests.Close()
			return errors.Join(err, grpcStatus(response))
		}
		length := int(binary.BigEndian.Uint32(prefix[1:]))
		pulled = slices.Grow(pulled[:0], length)[:length]
		if _, err := io.ReadFull(response.Body, pulled); err != nil {
			return err
		}
		acks := make([]byte, grpcPrefixBytes)
		for received := range fields(pulled, 1) {
			for id := range fields(received, 1) {
				acks = appendField(acks, ackIDs, id)
			}
			for message := range fields(received, 2) {
				for data := range fields(message, 1) {
					each(data)
				}
			}
		}
		if _, err := requests.Write(framed(acks)); err != nil {
			return err
		}
	}
}
