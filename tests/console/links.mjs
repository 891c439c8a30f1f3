// The page of cluster links, with a second cluster as the source.

import { setTimeout } from "node:timers/promises";
import { check } from "./checks.mjs";
import { HOSTILE } from "./cluster.mjs";

/** A link with two mirrors, also for the checks of every page. */
export const link = async ({ tidelog, source }) => {
  for (const topic of ["remote-a", "remote-b"]) {
    await source.tidelog(["topic", "create", topic, "--partitions", "1"]);
    await source.tidelog(["produce", topic, "first"]);
  }
  await tidelog(["link", "create", "standby", "--source", "far", "--topics", "remote-.*", "--groups", HOSTILE,
    "--throttle", "20KiB"]);
};

export const links = (page, { address, tidelog, source }) =>
  check("a link shows its lag, a stopped mirror and a failover", async () => {
    const shows = async (row) => {
      const deadline = Date.now() + 60_000;
      for (;;) {
        await page.goto(`${address}links`);
        const text = (await page.locator("main").innerText()).replace(/\s+/g, " ");
        if (row.test(text)) return;
        if (Date.now() > deadline) throw new Error(`no ${row} in: ${text}`);
        await setTimeout(100);
      }
    };
    await shows(/remote-a standby mirroring 0 .*remote-b standby mirroring 0 /);
    await tidelog(["link", "check", "standby", "--timeout", "60s"]);
    await shows(/standby far active .* complete \(/);
    await source.tidelog(["topic", "delete", "remote-b"]);
    await shows(/remote-b standby source-gone .*remote-a/);
    await source.tidelog(["produce", "remote-a"], `${"x".repeat(10_000)}\n`.repeat(2000));
    // The mirror learns the source's end from its next fetch, which a change of the throttle starts at once.
    await tidelog(["link", "alter", "standby", "--throttle", "10KiB"]);
    await shows(/remote-a standby mirroring [1-9]/);
    await tidelog(["link", "failover", "standby", "--force"]);
    await shows(/standby far ended .*remote-a standby failed-over/);
  });
