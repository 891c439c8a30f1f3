// Starts two servers, of which one sends an event to the other.
import { createAdapter } from "@socket.io/redis-streams-adapter";
import { Redis } from "ioredis";
import { Server } from "socket.io";

const [sender, receiver] = [1, 2].map(() => new Server({ adapter: createAdapter(new Redis(process.env.REDIS_URL)) }));
receiver.on("greeting", () => {
  console.log("received");
  process.exit();
});
setInterval(() => sender.serverSideEmit("greeting"), 1000);
