package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
)

// stomp speaks STOMP 1.2 without a library, to leave the processors to the brokers.
type stomp struct{ queue string }

type stompConnection struct {
	*bufio.ReadWriter
	// These belong to the last frame, and are overwritten by the next one.
	ackID, body []byte
}

func dialStomp(ctx context.Context, address string) (*stompConnection, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	const bufferBytes = 128 << 10
	c := &stompConnection{ReadWriter: bufio.NewReadWriter(bufio.NewReaderSize(conn, bufferBytes), bufio.NewWriterSize(conn, bufferBytes))}
	c.WriteString("CONNECT\naccept-version:1.2\nhost:/\nlogin:guest\npasscode:guest\n\n\x00")
	return c, c.expect("CONNECTED")
}

// expect reads a frame, which must have this command. Before it waits, it sends the buffered frames.
func (c *stompConnection) expect(command string) error {
	if c.Reader.Buffered() == 0 {
		if err := c.Flush(); err != nil {
			return err
		}
	}
	line, err := c.ReadSlice('\n')
	for err == nil && len(line) == 1 {
		line, err = c.ReadSlice('\n')
	}
	isExpected, length := bytes.HasPrefix(line, []byte(command)), 0
	for err == nil && len(line) > 1 {
		line, err = c.ReadSlice('\n')
		switch name, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(":")); string(name) {
		case "ack":
			c.ackID = append(c.ackID[:0], value...)
		case "content-length":
			length, err = strconv.Atoi(string(value))
		}
	}
	if err != nil {
		return err
	}
	// A zero byte ends the frame.
	c.body = slices.Grow(c.body[:0], length+1)[:length+1]
	_, err = io.ReadFull(c, c.body)
	c.body = c.body[:length]
	if err == nil && !isExpected {
		err = fmt.Errorf("expected %s, but got a frame with the body %.300q", command, c.body)
	}
	return err
}

func (p stomp) sender(ctx context.Context, address string) (sendJobs, error) {
	c, err := dialStomp(ctx, address)
	return func(jobs [][]byte) error {
		for index, job := range jobs {
			fmt.Fprintf(c, "SEND\ndestination:/queue/%s\ncontent-length:%d\n", p.queue, len(job))
			if index == len(jobs)-1 {
				c.WriteString("receipt:batch\n")
			}
			c.WriteByte('\n')
			c.Write(job)
			c.WriteByte(0)
		}
		if err := c.Flush(); err != nil {
			return err
		}
		return c.expect("RECEIPT")
	}, err
}

func (p stomp) receive(ctx context.Context, address string, each func([]byte)) error {
	c, err := dialStomp(ctx, address)
	if err != nil {
		return err
	}
	fmt.Fprintf(c, "SUBSCRIBE\nid:1\ndestination:/queue/%s\nack:client-individual\nprefetch-count:%d\n\n\x00", p.queue, prefetched)
	for count := 1; ; count++ {
		if err := c.expect("MESSAGE"); err != nil {
			return err
		}
		each(c.body)
		fmt.Fprintf(c, "ACK\nid:%s\n\n\x00", c.ackID)
		if count%together == 0 {
			c.Flush() // The writer keeps an error, and `expect` reports it.
		}
	}
}
