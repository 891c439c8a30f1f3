// Much of everything: a large record, records that come quickly, many topics.

import { check } from "./checks.mjs";

const MIB = 1 << 20;

/** Bytes of the page's scripts after a collection. */
const heap = async (session) => {
  await session.send("HeapProfiler.collectGarbage");
  return (await session.send("Runtime.getHeapUsage")).usedSize;
};

export const large = (page, { address, tidelog }) =>
  check("a record of 20 MB is shown in part, and comes whole as a file", async () => {
    await tidelog(["topic", "create", "large", "--partitions", "1", "--config", "max.message.bytes=25MB"]);
    const record = Buffer.alloc(20_000_000, "0123456789");
    await tidelog(["produce", "large", "--whole"], record);
    for (const place of ["topics/large", "topics/large/message?partition=0&offset=0"]) {
      const answer = await page.goto(address + place);
      const { length } = await answer.body();
      if (!answer.ok() || length > 300_000) throw new Error(`${place}: ${answer.status()}, ${length} bytes`);
    }
    const link = page.locator("main a[href*='/message/value']").first();
    const file = await page.request.get(new URL(await link.getAttribute("href"), address).href);
    if (!record.equals(await file.body())) throw new Error(`the file is another: ${file.status()}`);
    const { "content-disposition": how, "content-type": kind } = file.headers();
    if (!how.startsWith("attachment") || kind !== "application/octet-stream") throw new Error(`${how}, ${kind}`);
  });

/** A few thousand records; `isLong`: 5,000 a second for a minute. */
export const tail = (page, { address, tidelog }, isLong) =>
  check("a live page shows what comes, and its memory stays flat", async () => {
    await tidelog(["topic", "create", "ticks", "--partitions", "1"]);
    await page.goto(`${address}topics/ticks/tail`);
    await page.getByText("Live").first().waitFor();
    const session = await page.context().newCDPSession(page);
    const lines = (turn) => Array.from({ length: 5000 }, (_, n) => `tick ${turn * 5000 + n}`).join("\n");
    await tidelog(["produce", "ticks"], lines(0));
    await page.getByText("tick 4999").waitFor();
    const before = await heap(session);
    const turns = isLong ? 60 : 2;
    for (let turn = 1; turn <= turns; turn += 1) {
      const began = performance.now();
      await tidelog(["produce", "ticks"], lines(turn));
      // The next second's.
      if (isLong) await page.waitForTimeout(Math.max(0, 1000 - (performance.now() - began)));
    }
    await page.getByText(`tick ${turns * 5000 + 4999}`).waitFor();
    const grown = (await heap(session)) - before;
    if (grown > 4 * MIB) throw new Error(`${turns * 5000} records have left ${grown} bytes`);
  });

export const many = async (page, { address, tidelog }) => {
  const names = Array.from({ length: 10_000 }, (_, n) => `many-${n}`);
  await tidelog(["topic", "create", ...names, "--partitions", "3", "--replication-factor", "1"]);
  await check("with 10,000 topics pages stay small", async () => {
    for (const place of ["", "topics", "topics?find=many-77", "topics/many-7777"]) {
      await page.goto(address + place);
      const [{ responseStart, requestStart, encodedBodySize }] = JSON.parse(
        await page.evaluate(() => JSON.stringify(performance.getEntriesByType("navigation"))),
      );
      const took = responseStart - requestStart;
      console.log(`    /ui/${place}: first byte after ${took.toFixed(0)} ms, ${encodedBodySize} bytes`);
      if (encodedBodySize > 60_000) throw new Error(`${place} has ${encodedBodySize} bytes`);
    }
  });
};
