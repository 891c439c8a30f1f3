// sqs-producer and sqs-consumer, as their READMEs show them. The argument is the queue's URL.
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { SQSClient } from "@aws-sdk/client-sqs";
import { Consumer } from "sqs-consumer";
import { Producer } from "sqs-producer";

const queueUrl = process.argv[2];
const sqs = new SQSClient({
  endpoint: new URL(queueUrl).origin,
  region: "us-east-1",
  credentials: { accessKeyId: "x", secretAccessKey: "x" },
});
const hasFailed = new Set();

const consumer = Consumer.create({
  queueUrl,
  sqs,
  batchSize: 10,
  visibilityTimeout: 5,
  heartbeatInterval: 1,
  terminateVisibilityTimeout: true,
  handleMessage: async (message) => {
    const number = Number(message.Body);
    if (number % 50 === 1 && !hasFailed.has(number)) {
      hasFailed.add(number);
      throw new Error("the first attempt fails");
    }
    if (number === 2) {
      // The handler outlasts a heartbeat.
      await setTimeout(1500);
    }
    console.log(`got ${number}`);
    return message;
  },
});
consumer.on("error", (error) => console.error(error.message));
consumer.on("processing_error", (error) => console.error(error.message));
consumer.start();

const producer = Producer.create({ queueUrl, sqs });
console.log("ready");
const count = Number(await once(process.stdin, "data"));
for (let number = 0; number < count; number++) {
  const id = String(number);
  const fifo = queueUrl.endsWith(".fifo") ? { groupId: `g${number % 7}`, deduplicationId: id } : {};
  await producer.send({ id, body: id, ...fifo });
  await setTimeout(20);
}
