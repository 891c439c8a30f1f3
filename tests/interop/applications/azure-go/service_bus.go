package main

import (
	"strconv"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/to"
	sb "github.com/Azure/azure-sdk-for-go/sdk/messaging/azservicebus"
	"github.com/Azure/azure-sdk-for-go/sdk/messaging/azservicebus/admin"
)

var deadLetters = &sb.ReceiverOptions{SubQueue: sb.SubQueueDeadLetter}

// connect returns a client without retries, which would hide errors.
func connect(address string) *sb.Client {
	return must(sb.NewClientFromConnectionString(address, &sb.ClientOptions{RetryOptions: sb.RetryOptions{MaxRetries: -1}}))
}

func send(client *sb.Client, entity string, messages ...*sb.Message) {
	sender := must(client.NewSender(entity, nil))
	batch := must(sender.NewMessageBatch(ctx, nil))
	for _, message := range messages {
		ok(batch.AddMessage(message, nil))
	}
	ok(sender.SendMessageBatch(ctx, batch, nil))
	ok(sender.Close(ctx))
}

func text(body string) *sb.Message {
	return &sb.Message{Body: []byte(body)}
}

func one(receiver *sb.Receiver) *sb.ReceivedMessage {
	return must(receiver.ReceiveMessages(ctx, 1, nil))[0]
}

func administration() {
	client := must(admin.NewClientFromConnectionString(addresses[0], nil))
	must(client.CreateTopic(ctx, "orders", nil))
	for name, properties := range map[string]*admin.QueueProperties{
		"jobs":  {LockDuration: to.Ptr("PT5M"), MaxDeliveryCount: to.Ptr[int32](2), DefaultMessageTimeToLive: to.Ptr("PT1H")},
		"brief": {LockDuration: to.Ptr("PT0.2S")},
		"once":  {RequiresDuplicateDetection: to.Ptr(true), DeadLetteringOnMessageExpiration: to.Ptr(true)},
		"carts": {RequiresSession: to.Ptr(true), LockDuration: to.Ptr("PT4M")},
		"relay": {ForwardTo: to.Ptr("sb://127.0.0.1/orders")},
	} {
		must(client.CreateQueue(ctx, name, &admin.CreateQueueOptions{Properties: properties}))
	}
	fails(errorOf(client.CreateQueue(ctx, "JOBS", nil)), "409")
	expect(must(client.GetQueue(ctx, "missing", nil)) == nil, true)
	carts := must(client.GetQueue(ctx, "Carts", nil)).QueueProperties
	carts.LockDuration = to.Ptr("PT5M")
	expect(*must(client.UpdateQueue(ctx, "carts", carts, nil)).LockDuration, "PT5M")
	var names []string
	for pager := client.NewListQueuesRuntimePropertiesPager(&admin.ListQueuesRuntimePropertiesOptions{MaxPageSize: 4}); pager.More(); {
		for _, queue := range must(pager.NextPage(ctx)).QueueRuntimeProperties {
			names = append(names, queue.QueueName)
		}
	}
	expect(names, []string{"brief", "carts", "jobs", "once", "plain", "relay"})

	for _, name := range []string{"all", "some", "unused"} {
		must(client.CreateSubscription(ctx, "orders", name, nil))
	}
	must(client.DeleteSubscription(ctx, "orders", "unused", nil))
	must(client.DeleteRule(ctx, "orders", "some", "$Default", nil))
	filter, action := &admin.SQLFilter{Expression: "total > @limit", Parameters: map[string]any{"@limit": int64(100)}}, &admin.SQLAction{Expression: "SET size = 'large'"}
	must(client.CreateRule(ctx, "orders", "some", &admin.CreateRuleOptions{Name: to.Ptr("large"), Filter: filter, Action: action}))
	must(client.CreateRule(ctx, "orders", "some", &admin.CreateRuleOptions{Name: to.Ptr("eu"), Filter: &admin.CorrelationFilter{To: to.Ptr("eu")}}))
	expect(must(client.GetRule(ctx, "orders", "some", "large", nil)).RuleProperties, admin.RuleProperties{Name: "large", Filter: filter, Action: action})
	expect(must(client.GetTopicRuntimeProperties(ctx, "orders", nil)).SubscriptionCount, int32(2))
	expect(must(client.GetNamespaceProperties(ctx, nil)).SKU, "Standard")
}

func locksAndDeadLetters() {
	client := connect(addresses[0])
	defer client.Close(ctx)
	receiver, dead := must(client.NewReceiverForQueue("jobs", nil)), must(client.NewReceiverForQueue("jobs", deadLetters))
	send(client, "JOBS", &sb.Message{Body: []byte("a"), ApplicationProperties: map[string]any{"n": 1}}, text(strings.Repeat("b", 200_000)))
	expect(len(must(receiver.PeekMessages(ctx, 5, nil))[1].Body), 200_000)
	message := one(receiver)
	ok(receiver.RenewMessageLock(ctx, message, nil))
	expect(*message.TimeToLive, time.Hour)
	ok(receiver.DeadLetterMessage(ctx, message, &sb.DeadLetterOptions{Reason: to.Ptr("bad")}))
	message = one(dead)
	expect([]any{message.ApplicationProperties["n"], *message.DeadLetterReason}, []any{int64(1), "bad"})
	for count := range uint32(2) {
		message = one(receiver)
		expect(message.DeliveryCount, count+1)
		ok(receiver.AbandonMessage(ctx, message, nil))
	}
	expect(*one(dead).DeadLetterReason, "MaxDeliveryCountExceeded")

	send(client, "brief", text("c"))
	receiver = must(client.NewReceiverForQueue("brief", nil))
	first, second := one(receiver), one(receiver)
	expect(*second.SequenceNumber, *first.SequenceNumber)
	fails(receiver.RenewMessageLock(ctx, first, nil), string(sb.CodeLockLost))
	fails(errorOf(must(client.NewReceiverForQueue("missing", nil)).ReceiveMessages(ctx, 1, nil)), "could not be found")

	send(client, "plain", text("d"))
	receiver = must(client.NewReceiverForQueue("plain", nil))
	ok(receiver.DeadLetterMessage(ctx, one(receiver), nil))
	expect(string(one(must(client.NewReceiverForQueue("plain", deadLetters))).Body), "d")
}

func schedulingAndDeferral() {
	client := connect(addresses[1])
	defer client.Close(ctx)
	sender, receiver := must(client.NewSender("once", nil)), must(client.NewReceiverForQueue("once", nil))
	soon := time.Now().Add(time.Second)
	never := must(sender.ScheduleMessages(ctx, []*sb.Message{text("never")}, soon.Add(time.Hour), nil))
	ok(sender.CancelScheduledMessages(ctx, never, nil))
	numbers := must(sender.ScheduleMessages(ctx, []*sb.Message{{Body: []byte("soon"), MessageID: to.Ptr("1")}}, soon, nil))
	ok(sender.SendMessage(ctx, &sb.Message{Body: []byte("duplicate"), MessageID: to.Ptr("1")}, nil))
	message := one(receiver)
	expect([]any{string(message.Body), time.Since(soon) > -time.Millisecond}, []any{"soon", true})
	ok(receiver.DeferMessage(ctx, message, nil))
	peeked := must(receiver.PeekMessages(ctx, 5, nil))
	expect([]any{len(peeked), peeked[0].State}, []any{1, sb.MessageStateDeferred})
	ok(receiver.CompleteMessage(ctx, must(receiver.ReceiveDeferredMessages(ctx, numbers, nil))[0], nil))
	fails(errorOf(receiver.ReceiveDeferredMessages(ctx, numbers, nil)), "not deferred")
	ok(receiver.Close(ctx))
	ok(sender.SendMessage(ctx, &sb.Message{Body: []byte("stale"), TimeToLive: to.Ptr(time.Second)}, nil))
	expect(*one(must(client.NewReceiverForQueue("once", deadLetters))).DeadLetterReason, "TTLExpiredException")
}

func topics() {
	client := connect(addresses[2])
	defer client.Close(ctx)
	total := func(n int) *sb.Message {
		return &sb.Message{Body: []byte(strconv.Itoa(n)), ApplicationProperties: map[string]any{"total": n}}
	}
	send(client, "relay", total(5), total(500), &sb.Message{Body: []byte("eu"), To: to.Ptr("eu")})
	deleting := &sb.ReceiverOptions{ReceiveMode: sb.ReceiveModeReceiveAndDelete}
	some, all := must(client.NewReceiverForSubscription("orders", "some", deleting)), must(client.NewReceiverForSubscription("orders", "all", deleting))
	expect(one(some).ApplicationProperties, map[string]any{"total": int64(500), "size": "large", "RuleName": "large"})
	expect(string(one(some).Body), "eu")
	expected, batch := []string{"5", "500", "eu"}, []*sb.Message{}
	for number := range 600 {
		expected, batch = append(expected, strconv.Itoa(number)), append(batch, text(strconv.Itoa(number)))
	}
	send(client, "orders", batch...)
	var bodies []string
	for len(bodies) < len(expected) {
		for _, message := range must(all.ReceiveMessages(ctx, len(expected)-len(bodies), nil)) {
			bodies = append(bodies, string(message.Body))
		}
	}
	expect(bodies, expected)
}

func sessionsAcrossAFailover() {
	addresses = ask("leader carts")[1:]
	client, rival := connect(addresses[0]), connect(addresses[1])
	defer client.Close(ctx)
	defer rival.Close(ctx)
	for _, body := range []string{"a1", "b1", "a2"} {
		send(client, "carts", &sb.Message{Body: []byte(body), SessionID: to.Ptr(body[:1])})
	}
	next := func(session *sb.SessionReceiver) *sb.ReceivedMessage {
		return must(session.ReceiveMessages(ctx, 1, nil))[0]
	}
	session := must(client.AcceptNextSessionForQueue(ctx, "carts", nil))
	held := next(session)
	ok(session.SetSessionState(ctx, []byte("one item"), nil))
	ask("kill")
	fails(errorOf(rival.AcceptSessionForQueue(ctx, "carts", "a", nil)), "session-cannot-be-locked")
	ok(session.RenewSessionLock(ctx, nil))
	ok(session.CompleteMessage(ctx, held, nil))
	expect([]string{session.SessionID(), string(next(session).Body)}, []string{"a", "a2"})
	ok(session.Close(ctx))
	for id, expected := range map[string][]string{"b": {"b1", ""}, "a": {"a2", "one item"}} {
		session = must(rival.AcceptSessionForQueue(ctx, "carts", id, nil))
		expect([]string{string(next(session).Body), string(must(session.GetSessionState(ctx, nil)))}, expected)
	}
}
