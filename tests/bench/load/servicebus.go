package main

import (
	"context"

	amqp10 "github.com/Azure/go-amqp"
)

// serviceBus uses the AMQP library of Microsoft's SDK as the SDK does: it sends batches, receives with locks, and waits
// for the confirmation of each settlement.
type serviceBus struct{ queue string }

const serviceBusBatchFormat = 0x80013700

func dialServiceBus(ctx context.Context, address string) (*amqp10.Session, error) {
	conn, err := amqp10.Dial(ctx, "amqp://"+address, &amqp10.ConnOptions{SASLType: amqp10.SASLTypeAnonymous()})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	session, err := conn.NewSession(ctx, nil)
	if err == nil {
		// The broker recognizes a client of Service Bus by this link. An unsecured listener needs no token.
		_, err = session.NewSender(ctx, "$cbs", nil)
	}
	return session, err
}

func (p serviceBus) sender(ctx context.Context, address string) (sendJobs, error) {
	session, err := dialServiceBus(ctx, address)
	if err != nil {
		return nil, err
	}
	link, err := session.NewSender(ctx, p.queue, nil)
	return func(jobs [][]byte) error {
		envelope := &amqp10.Message{Format: serviceBusBatchFormat}
		for _, job := range jobs {
			encoded, err := amqp10.NewMessage(job).MarshalBinary()
			if err != nil {
				return err
			}
			envelope.Data = append(envelope.Data, encoded)
		}
		return link.Send(ctx, envelope, nil)
	}, err
}

func (p serviceBus) receive(ctx context.Context, address string, each func([]byte)) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	session, err := dialServiceBus(ctx, address)
	if err != nil {
		return err
	}
	options := amqp10.ReceiverOptions{Credit: prefetched, SettlementMode: amqp10.ReceiverSettleModeSecond.Ptr()}
	link, err := session.NewReceiver(ctx, p.queue, &options)
	if err != nil {
		return err
	}
	received := make(chan *amqp10.Message, prefetched)
	defer close(received)
	for range prefetched {
		go func() {
			for message := range received {
				if err := link.AcceptMessage(ctx, message); err != nil {
					stop(err)
				}
			}
		}()
	}
	for {
		message, err := link.Receive(ctx, nil)
		if err != nil {
			stop(err)
			return context.Cause(ctx)
		}
		each(message.GetData())
		received <- message
	}
}
