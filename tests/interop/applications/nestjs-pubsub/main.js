// A NestJS microservice and its client on the transport for Pub/Sub, which reads PUBSUB_EMULATOR_HOST.
// The decorators are applied as functions, so that the program needs no compiler.
require("reflect-metadata");
const { once } = require("node:events");
const { setTimeout } = require("node:timers/promises");
const { Controller, Module } = require("@nestjs/common");
const { NestFactory } = require("@nestjs/core");
const { MessagePattern } = require("@nestjs/microservices");
const { GCPubSubClient, GCPubSubServer } = require("nestjs-google-pubsub-microservice");

class Numbers {
  negate(request) {
    return { number: -request.number };
  }
}
MessagePattern("negate")(Numbers.prototype, "negate", Object.getOwnPropertyDescriptor(Numbers.prototype, "negate"));
Controller()(Numbers);

class Application {}
Module({ controllers: [Numbers] })(Application);

async function main() {
  const shared = { topic: "requests", client: { projectId: "shop" } };
  const strategy = new GCPubSubServer({ ...shared, subscription: "service" });
  const service = await NestFactory.createMicroservice(Application, { strategy, logger: ["error"] });
  await service.listen();

  const client = new GCPubSubClient({ ...shared, replyTopic: "replies", replySubscription: "client" });
  await client.connect();
  console.log("ready");
  const count = Number(await once(process.stdin, "data"));
  for (let number = 0; number < count; number++) {
    client.send("negate", { number: -number }).subscribe((reply) => console.log(`got ${reply.number}`));
    await setTimeout(20);
  }
}

main();
