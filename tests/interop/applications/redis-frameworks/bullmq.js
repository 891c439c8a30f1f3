// Adds a job to a queue.
import { Queue } from "bullmq";
import { Redis } from "ioredis";

await new Queue("jobs", { connection: new Redis(process.env.REDIS_URL) }).add("work", {});
process.exit();
