// A NestJS microservice and its client. Plain JavaScript applies the decorators by calling them.
require("reflect-metadata");
const readline = require("node:readline");
const { Controller, Module } = require("@nestjs/common");
const { NestFactory } = require("@nestjs/core");
const { ClientProxyFactory, EventPattern, MessagePattern, Transport } = require("@nestjs/microservices");
const { lastValueFrom } = require("rxjs");

class MathController {
  double(number) {
    return 2 * number;
  }

  report(number) {
    console.log(`got ${number}`);
  }
}
class AppModule {}

const decorate = (decorator, name) =>
  decorator(MathController.prototype, name, Object.getOwnPropertyDescriptor(MathController.prototype, name));
decorate(MessagePattern("math/double"), "double");
decorate(EventPattern("results/+"), "report");
Controller()(MathController);
Module({ controllers: [MathController] })(AppModule);

async function main(serviceUrl, clientUrl) {
  const transport = (url) => ({ transport: Transport.MQTT, options: { url } });
  const service = await NestFactory.createMicroservice(AppModule, { ...transport(serviceUrl), logger: ["error"] });
  await service.listen();
  const client = ClientProxyFactory.create(transport(clientUrl));
  await client.connect();
  // `listen` resolves before the service's subscriptions are granted.
  await new Promise((resolve) => {
    const probes = setInterval(() => client.send("math/double", 0).subscribe(() => resolve(clearInterval(probes))), 100);
  });
  console.log("ready");
  for await (const count of readline.createInterface(process.stdin)) {
    for (let number = 0; number < Number(count); number++) {
      const doubled = await lastValueFrom(client.send("math/double", number));
      client.emit("results/math", doubled / 2);
    }
  }
}

main(...process.argv.slice(2));
