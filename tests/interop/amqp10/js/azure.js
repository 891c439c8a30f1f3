// Microsoft's JavaScript SDKs, with connection strings for loopback only. Usage: azure.js ADDRESS...
import assert from "node:assert/strict";
import { EventHubConsumerClient, EventHubProducerClient } from "@azure/event-hubs";
import { ServiceBusClient } from "@azure/service-bus";
import { killLeader } from "./leader.js";

const addresses = process.argv.slice(2);
const at = (address) => `Endpoint=sb://${address};SharedAccessKeyName=any;SharedAccessKey=any;UseDevelopmentEmulator=true`;
const options = { retryOptions: { maxRetries: 0 } };
const one = async (receiver) => (await receiver.receiveMessages(1))[0];
let client = new ServiceBusClient(at(addresses[0]), options);

const jobs = client.createReceiver("jobs");
assert.deepEqual(await jobs.receiveMessages(5, { maxWaitTimeInMs: 50 }), []);
await client.createSender("jobs").sendMessages([{ body: { n: 1 } }, { body: "second" }]);
await jobs.abandonMessage(await one(jobs), { note: "retry" });
let message = await one(jobs);
assert.deepEqual([message.body, message.deliveryCount, message.applicationProperties], [{ n: 1 }, 1, { note: "retry" }]);
await jobs.renewMessageLock(message);
await jobs.deferMessage(message);
const deferred = message.sequenceNumber;
await jobs.deadLetterMessage(await one(jobs), { deadLetterReason: "bad", deadLetterErrorDescription: "why" });
message = await one(client.createReceiver("jobs", { subQueueType: "deadLetter" }));
assert.deepEqual([message.body, message.deadLetterErrorDescription], ["second", "why"]);
const brief = client.createReceiver("brief", { maxAutoLockRenewalDurationInMs: 0 });
await client.createSender("brief").sendMessages({ body: 1 });
const [stale] = [await one(brief), await one(brief)];
await assert.rejects(brief.completeMessage(stale), { code: "MessageLockLost" });
console.log("pass @azure/service-bus: locks and dead letters");

const rules = client.createRuleManager("orders", "all");
await rules.deleteRule("$Default");
await rules.createRule("red", { subject: "red", applicationProperties: { size: 2 } });
await assert.rejects(rules.createRule("red", { sqlExpression: "1=1" }), { code: "MessagingEntityAlreadyExists" });
await assert.rejects(rules.createRule("set", { sqlExpression: "1=1" }, { sqlExpression: "SET a" }), /invalid action/);
const listed = [];
for await (const { name, filter } of rules.listRules()) listed.push([name, filter.subject, filter.applicationProperties]);
assert.deepEqual(listed, [["red", "red", { size: 2 }]]);
const sized = [1, 2].map((size) => ({ body: size, subject: "red", applicationProperties: { size } }));
await client.createSender("orders").scheduleMessages(sized, new Date(Date.now() + 200));
assert.equal((await one(client.createReceiver("orders", "all"))).body, 2);
console.log("pass @azure/service-bus: rules and scheduling");

const next = client.acceptNextSession("carts");
await client.createSender("carts").sendMessages({ body: "item", sessionId: "cart" });
const session = await next;
await session.setSessionState({ items: 1 });
await session.completeMessage(await one(session));
assert.deepEqual([session.sessionId, await session.getSessionState()], ["cart", { items: 1 }]);
await assert.rejects(client.acceptSession("carts", "cart"), { code: "SessionCannotBeLocked" });
await client.close();
console.log("pass @azure/service-bus: sessions");

const producer = new EventHubProducerClient(at(addresses[0]), "hub", options);
await producer.sendBatch([{ body: "old" }], { partitionId: "0" });
const { lastEnqueuedOnUtc: enqueuedOn } = await producer.getPartitionProperties("0");
while (Date.now() <= enqueuedOn.getTime()) await new Promise(setImmediate);
await producer.sendBatch([{ body: "new", properties: { n: 1 } }], { partitionId: "0" });
function read(ownerLevel) {
  const consumer = new EventHubConsumerClient("$Default", at(addresses[ownerLevel]), "hub", options);
  const handlers = {};
  const events = new Promise((resolve) => (handlers.processEvents = async (all) => all.length && resolve(all)));
  const error = new Promise((resolve) => (handlers.processError = async (error) => resolve(error)));
  consumer.subscribe("0", handlers, { ownerLevel, startPosition: { enqueuedOn }, trackLastEnqueuedEventProperties: true });
  return { consumer, error, first: Promise.race([events, error]) };
}
const low = read(1);
assert.deepEqual((await low.first).map((event) => [event.body, event.properties]), [["new", { n: 1 }]]);
const high = read(2);
assert.equal((await high.first)[0].sequenceNumber, 1);
assert.equal((await low.error).code, "ReceiverDisconnectedError");
await Promise.all([producer, low.consumer, high.consumer].map((each) => each.close()));
console.log("pass @azure/event-hubs: positions and epochs");

client = new ServiceBusClient(at(await killLeader("jobs")), options);
const receiver = client.createReceiver("jobs");
[message] = await receiver.receiveDeferredMessages(deferred);
assert.deepEqual(message.applicationProperties, { note: "retry" });
await receiver.completeMessage(message);
assert.deepEqual(await receiver.peekMessages(5), []);
await client.close();
console.log("pass @azure/service-bus: a deferred message survives its leader");
