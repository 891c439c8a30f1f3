// Starts the development image with Testcontainers for Node, prints its address, and stops it at the end of the input.
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

await using kafka = await new KafkaContainer(process.argv[2]).start();
console.log(`${kafka.getHost()}:${kafka.getMappedPort(9093)}`);
await text(process.stdin);
