// A channel whose handler fails once for some messages, so that the adapter claims them again.
const readline = require("node:readline");
const { ServiceBroker } = require("moleculer");
const { Middleware } = require("@moleculer/channels");

async function main(workerUrl, clientUrl) {
  const node = (nodeID, adapter) => new ServiceBroker({ nodeID, logLevel: "fatal", middlewares: [Middleware({ adapter })] });
  const [worker, client] = [node("worker", workerUrl), node("client", clientUrl)];
  const failed = new Set();
  worker.createService({
    name: "billing",
    channels: {
      "order.created": {
        maxRetries: 5,
        redis: { minIdleTime: 500, claimInterval: 100 },
        async handler({ number }) {
          if (number % 50 === 7 && !failed.has(number)) {
            failed.add(number);
            throw new Error("the first attempt fails");
          }
          console.log(`got ${number}`);
        },
      },
    },
  });
  await Promise.all([worker.start(), client.start()]);
  console.log("ready");
  for await (const count of readline.createInterface(process.stdin)) {
    for (let number = 0; number < Number(count); number++) {
      await client.sendToChannel("order.created", { number });
    }
  }
}

main(...process.argv.slice(2));
