// The arguments are the connection strings of three brokers. service_bus.py describes the other input and output.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { ServiceBusAdministrationClient, ServiceBusClient } from "@azure/service-bus";
import WebSocket from "ws";

const addresses = process.argv.slice(2);
const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const admin = new ServiceBusAdministrationClient(addresses[0]);
const client = new ServiceBusClient(addresses[1], { retryOptions: { maxRetries: 0 } });
const one = async (receiver) => (await receiver.receiveMessages(1))[0];

async function ask(request) {
  console.log(request);
  return (await input.next()).value;
}

async function all(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

async function check(name, scenario) {
  try {
    await scenario();
    console.log(`pass ${name}`);
  } catch (error) {
    console.error(error);
    console.log(`FAIL ${name}: ${error.message.replaceAll("\n", " ")}`);
  }
}

await check("queues are created, counted, updated, listed and deleted", async () => {
  const created = await admin.createQueue("Jobs", { lockDuration: "PT90S", requiresDuplicateDetection: true });
  assert.deepEqual([created.name, created.lockDuration, created.maxDeliveryCount], ["Jobs", "PT1M30S", 10]);
  await assert.rejects(admin.createQueue("jobs"), { code: "MessageEntityAlreadyExistsError" });
  assert.deepEqual([await admin.queueExists("jobs"), await admin.queueExists("missing")], [true, false]);
  await client.createSender("jobs").sendMessages([1, 1, 2].map((messageId) => ({ body: "", messageId })));
  assert.equal((await admin.getQueueRuntimeProperties("Jobs")).activeMessageCount, 2);
  await admin.updateQueue({ ...created, maxDeliveryCount: 3 });
  const pages = await all(admin.listQueues().byPage({ maxPageSize: 1 }));
  assert.deepEqual(pages.map(([queue]) => queue.name), ["Jobs", "plain"]);
  assert.equal(pages[0][0].maxDeliveryCount, 3);
  await admin.deleteQueue("Jobs");
  await assert.rejects(admin.getQueue("Jobs"), { code: "MessageEntityNotFoundError" });
  assert.equal((await admin.getNamespaceProperties()).messagingSku, "Standard");
});

await check("a subscription begins with its own rule, whose action changes the message", async () => {
  await admin.createTopic("orders");
  const filter = { subject: "red", applicationProperties: { size: 2 } };
  const action = { sqlExpression: "SET colour = sys.Label + @suffix", sqlParameters: { "@suffix": "dish" } };
  await admin.createSubscription("orders", "red", { defaultRuleOptions: { name: "first", filter, action } });
  const [rule, ...others] = await all(admin.listRules("orders", "red"));
  assert.deepEqual([rule.name, rule.filter.applicationProperties, rule.action, others], ["first", { size: 2 }, action, []]);
  const sized = [1, 2].map((size) => ({ body: size, subject: "red", applicationProperties: { size } }));
  await client.createSender("orders").sendMessages(sized);
  const message = await one(client.createReceiver("orders", "red"));
  assert.deepEqual(message.applicationProperties, { size: 2, colour: "reddish", RuleName: "first" });
  const [listed] = await all(admin.listSubscriptionsRuntimeProperties("orders"));
  assert.deepEqual([listed.topicName, listed.subscriptionName, listed.activeMessageCount], ["orders", "red", 1]);
  await admin.updateSubscription({ ...(await admin.getSubscription("orders", "red")), forwardTo: "plain" });
  await admin.deleteSubscription("orders", "red");
  assert.equal((await admin.getTopicRuntimeProperties("orders")).subscriptionCount, 0);
});

await check("messages travel over WebSocket", async () => {
  await admin.createQueue("web");
  const overWebSocket = new ServiceBusClient(addresses[2], { webSocketOptions: { webSocket: WebSocket } });
  await overWebSocket.createSender("web").sendMessages({ body: "hello" });
  assert.equal((await one(overWebSocket.createReceiver("web"))).body, "hello");
  await overWebSocket.close();
});
await client.close();

await check("entities are counted and created after a leader has died", async () => {
  const [, survivor] = (await ask("leader web")).split(" ");
  await ask("kill");
  const other = new ServiceBusAdministrationClient(survivor);
  assert.equal((await other.getQueueRuntimeProperties("web")).activeMessageCount, 1);
  assert.equal((await other.createQueue("later")).name, "later");
});
console.log("done");
