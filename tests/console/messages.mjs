// The list of messages: filtering, expanding rows, and the layout on a phone.

import { check, none } from "./checks.mjs";
import { isText } from "./text.mjs";

export const messages = async (page, { address }) => {
  await check("messages are filtered from their list", async () => {
    await page.goto(`${address}topics/orders`);
    await page.getByRole("searchbox", { name: "Filter" }).fill("total >= 2086");
    await page.getByLabel("Match").selectOption("JSON condition");
    await page.getByRole("button", { name: "Filter" }).click();
    await page.getByText("Done: 2 hits").waitFor();
    await page.getByText(`{"order":299,"total":2093}`).waitFor();
  });
  await check("a message expands in place, and stays text", async () => {
    await page.goto(`${address}topics/hostile`);
    const button = page.getByRole("button", { name: "Details" }).last();
    await button.click();
    await page.locator(".details caption", { hasText: "Headers" }).waitFor();
    await isText(page);
    await button.click();
    await page.locator(".details").waitFor({ state: "detached" });
  });
  await check("at 390 px the whole menu and every value are within the screen's width", async () => {
    await page.setViewportSize({ width: 390, height: 844 });
    for (const place of ["topics", "topics/orders", "topics/orders/search?find=order", "topics/orders/tail", "queues/jobs/next"]) {
      await page.goto(address + place);
      await page.locator("td").first().waitFor({ state: "attached" });
      none(await page.evaluate(() =>
        [...document.querySelectorAll(".menu a, .tabs a, td")]
          .filter((element) => element.getBoundingClientRect().right > innerWidth)
          .map((element) => `${location.pathname}: off screen: ${element.textContent}`)));
    }
  });
  await page.setViewportSize({ width: 1280, height: 800 });
};

export const live = async (page, { address, tidelog }) => {
  const produce = (count, partition) => tidelog(["produce", "pulse", "--partition", partition], "beat\n".repeat(count));
  const afterPause = async (work, expected) => {
    await page.getByRole("button", { name: "Pause" }).click();
    await work();
    await page.getByRole("button", { name: "Resume" }).click();
    await page.getByText(expected).waitFor();
  };
  await check("a live page follows added partitions, and counts what a pause has missed", async () => {
    await tidelog(["topic", "create", "pulse", "--partitions", "1"]);
    await page.goto(`${address}topics/pulse/tail`);
    await page.getByText("Live. 0 messages").waitFor();
    await tidelog(["topic", "alter", "pulse", "--partitions", "2"]);
    await produce(1, "1");
    await page.getByText("Live. 1 message").waitFor();
    await afterPause(async () => {
      await tidelog(["topic", "alter", "pulse", "--partitions", "3"]);
      await produce(3000, "2");
    }, "Live. 3,001 messages");
    await afterPause(() => produce(10_001, "0"), "Live. At least 13,001 messages");
  });
};
