// The search across topics and queues. SCREENSHOTS names a directory for pictures of the timeline.

import { check } from "./checks.mjs";
import { HOSTILE } from "./cluster.mjs";
import { isAccessible, isNarrow } from "./pages.mjs";
import { isText } from "./text.mjs";

export const search = async (page, { address, tidelog }) => {
  await check("an order is followed across a topic, a queue and its dead letters", async () => {
    for (const line of [
      "topic create shop.sales --partitions 1",
      'produce shop.sales {"state":"placed","total":119} --key order-17',
      'produce shop.sales {"state":"paid"} --key order-17',
      "consume shop.sales --group shipping -n 1",
      "queue create shop.failed",
      "queue create shop.mail --dead-letter-queue shop.failed",
      'queue send shop.mail {"to":"ann"} --key order-17',
      "queue take shop.mail --reject",
      "consume shop.failed --from-beginning --follow -n 1",
    ]) await tidelog(line.split(" "));
    await page.goto(`${address}search`);
    await page.getByRole("textbox", { name: "Key", exact: true }).fill("order-17");
    await page.getByLabel("Topics and queues").fill("shop.*");
    await page.getByRole("button", { name: "Search" }).click();
    await page.getByText("Done: 4 hits").waitFor();
    await page.locator("tr", { hasText: "paid" }).getByText("shipping").waitFor();
    await page.locator("tr", { hasText: "shop.failed" }).getByText("dead letter", { exact: true }).waitFor();
  });
  for (const width of [390, 1280]) {
    await check(`the timeline fits ${width} px`, async () => {
      await page.setViewportSize({ width, height: 800 });
      await isAccessible(page, `${address}search?topics=shop.*&key=order-17`);
      if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/search-${width}.png`, fullPage: true });
      await isNarrow(page);
    });
  }
  await check("an incomplete timeline says so, and stays text", async () => {
    await page.goto(`${address}search?${new URLSearchParams({ topics: `hostile,${HOSTILE}!`, key: HOSTILE })}`);
    await page.getByText("Incomplete: 1 hit").waitFor();
    await page.getByRole("button", { name: "Details" }).click();
    await page.locator(".details caption", { hasText: "Headers" }).waitFor();
    await isText(page);
  });
};
