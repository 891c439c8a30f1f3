// Keys, the dialogs they open, times and copying.

import { check } from "./checks.mjs";

const same = (what, is, wanted) => {
  if (is !== wanted) throw new Error(`${what} is ${JSON.stringify(is)}, not ${JSON.stringify(wanted)}`);
};

export const keys = async (page, { address }) => {
  const { keyboard } = page;
  const focused = () => page.evaluate(() => document.activeElement.textContent);

  await check("keys lead from page to page, and from row to row", async () => {
    await page.goto(address);
    await keyboard.press("g");
    await keyboard.press("t");
    await page.waitForURL(`${address}topics`);
    await keyboard.press("j");
    await keyboard.press("j");
    await keyboard.press("k");
    same("the row", await focused(), "hostile");
    await keyboard.press("Enter");
    await page.waitForURL(`${address}topics/hostile`);
  });
  await check("the dialog finds a topic by a part of its name", async () => {
    await page.goto(address);
    await keyboard.press("Control+k");
    await keyboard.type("rder");
    await page.locator(".jump a", { hasText: "orders" }).waitFor();
    await keyboard.press("Enter");
    await page.waitForURL(`${address}topics/orders`);
  });
  await check("keys can be turned off where they are told", async () => {
    await page.goto(`${address}topics`);
    await keyboard.press("?");
    await page.getByLabel("Enable single-key shortcuts").uncheck();
    await keyboard.press("Escape");
    await keyboard.press("j");
    same("the focus", await page.evaluate(() => document.activeElement.closest("tr")), null);
    await page.evaluate(() => localStorage.clear());
  });
  await check("times are in the reader's zone when asked for, and say so", async () => {
    const context = await page.context().browser().newContext({ timezoneId: "Asia/Tokyo" });
    const abroad = await context.newPage();
    await abroad.goto(`${address}topics/orders`);
    const time = abroad.locator("td time").first();
    const at = new Date(await time.getAttribute("datetime"));
    const written = (date) => date.toISOString().slice(0, 23).replace("T", " ");
    same("the time", await time.textContent(), `${written(at)} UTC`);
    await abroad.getByRole("button", { name: "UTC" }).click();
    const there = new Date(at.getTime() + 9 * 3_600_000);
    same("the time", await time.textContent(), `${written(there)} GMT+9`);
    await context.close();
  });
};
