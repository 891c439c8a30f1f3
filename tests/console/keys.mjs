// Keys, the dialogs they open, times and copying.

import { check } from "./checks.mjs";

const same = (what, is, wanted) => {
  if (is !== wanted) throw new Error(`${what} is ${JSON.stringify(is)}, not ${JSON.stringify(wanted)}`);
};

export const keys = async (page, { address, tidelog }) => {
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
    // A field reads a time as it is shown, with or without its zone.
    const shown = await time.textContent();
    const value = await abroad.locator("td.raw.full").first().textContent();
    for (const from of [shown, written(there)]) {
      await abroad.goto(`${address}topics/orders/search`);
      await abroad.getByRole("searchbox", { name: "Filter" }).fill(value);
      await abroad.getByLabel("From").fill(from);
      await abroad.getByRole("button", { name: "Filter" }).click();
      await abroad.getByText("Done: 1 hit").waitFor();
      same("the field", await abroad.getByLabel("From").inputValue(), shown);
    }
    await context.close();
  });
  await check("the dialog says how many matches it leaves out", async () => {
    await tidelog(["topic", "create", ...Array.from({ length: 11 }, (_, n) => `zone-${n}`), "--partitions", "1"]);
    await page.goto(address);
    await keyboard.press("Control+k");
    await keyboard.type("zone-");
    await page.getByText("Showing 8 of 11 matches.").waitFor();
  });
  await check("a group named .. is opened, and typing a time selects that reset", async () => {
    await tidelog(["consume", "orders", "--from-beginning", "--group", "..", "-n", "1"]);
    await page.goto(`${address}groups`);
    await page.getByRole("link", { name: "..", exact: true }).click();
    await page.getByRole("link", { name: "Reset offsets" }).click();
    await page.getByLabel("Earliest").check();
    await page.getByRole("textbox", { name: "Time" }).fill("2h");
    same("the choice", await page.locator("[name=to]:checked").inputValue(), "time");
    await page.getByRole("button", { name: "Preview" }).click();
    await page.getByRole("heading", { name: "Reset offsets of .." }).waitFor();
    await page.getByLabel("Latest").check();
    same("the time", await page.getByRole("textbox", { name: "Time" }).inputValue(), "");
  });
};
