// Two Moleculer nodes that find each other, call an action and emit events.
const readline = require("node:readline");
const { ServiceBroker } = require("moleculer");

async function main(serviceUrl, clientUrl, balancer) {
  const node = (nodeID, transporter) =>
    new ServiceBroker({ nodeID, transporter, disableBalancer: balancer === "broker", logLevel: "error" });
  const [service, client] = [node("service", serviceUrl), node("client", clientUrl)];
  service.createService({
    name: "math",
    actions: { double: (context) => 2 * context.params.number },
    events: { "math.done": (context) => console.log(`got ${context.params.number}`) },
  });
  await Promise.all([service.start(), client.start()]);
  await client.waitForServices("math");
  console.log("ready");
  for await (const count of readline.createInterface(process.stdin)) {
    for (let number = 0; number < Number(count); number++) {
      const doubled = await client.call("math.double", { number });
      await client.emit("math.done", { number: doubled / 2 });
    }
  }
}

main(...process.argv.slice(2));
