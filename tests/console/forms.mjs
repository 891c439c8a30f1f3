// What people do with forms, in a browser without scripts.

import { check } from "./checks.mjs";

const expect = async (page, text) => {
  await page.getByText(text).first().waitFor({ timeout: 15_000 }).catch(async () => {
    throw new Error(`no “${text}” at ${page.url()}: ${await page.locator("main").innerText()}`);
  });
};

export const withoutScripts = async (scripted, { address, tidelog }) => {
  const page = await scripted.context().browser().newPage({ javaScriptEnabled: false });
  const field = (name) => page.locator(`main [name=${name}]`);
  const button = (name) => page.getByRole("button", { name, exact: true });

  await check("without scripts: create a topic", async () => {
    await page.goto(`${address}topics`);
    await page.getByRole("link", { name: "New topic" }).click();
    await field("name").fill("by-hand");
    await field("partitions").fill("2");
    await button("Create topic").click();
    await page.goto(`${address}topics/by-hand/partitions`);
    await expect(page, "2 partitions");
  });
  await check("without scripts: write a message, and read it", async () => {
    await page.goto(`${address}topics/by-hand/produce`);
    await field("key").fill("ann");
    await field("value").fill(`{"tea":3}`);
    await button("Produce").click();
    await page.goto(`${address}topics/by-hand`);
    await expect(page, `{"tea":3}`);
    const printed = await tidelog(["consume", "by-hand", "--format", "%k=%v\\n"]);
    if (printed.trim() !== `ann={"tea":3}`) throw new Error(`the topic has ${printed}`);
  });
  await check("without scripts: reset a group's offsets", async () => {
    await tidelog(["consume", "by-hand", "--from-beginning", "--group", "readers", "-n", "1"]);
    await page.goto(`${address}groups/readers/reset`);
    await page.getByLabel("Earliest").check();
    await button("Preview").click();
    await button("Reset offsets").click();
    const again = await tidelog(["consume", "by-hand", "--group", "readers", "-n", "1"]);
    if (again.trim() !== `{"tea":3}`) throw new Error(`the group reads ${again}`);
  });
  await check("without scripts: delete a topic", async () => {
    await page.goto(`${address}topics/by-hand/delete`);
    await field("name").fill("by-hand");
    await button("Delete topic and records").click();
    const answer = await page.goto(`${address}topics/by-hand`);
    if (answer.status() !== 404) throw new Error(`the topic's page answers ${answer.status()}`);
  });
  await check("without scripts: create, change, purge and delete a queue", async () => {
    const follow = (name) => page.getByRole("link", { name, exact: true }).click();
    const confirm = async (label) => {
      await field("name").fill("mail");
      await button(label).click();
    };
    await page.goto(`${address}queues`);
    await follow("New queue");
    await field("settings").fill("delay.ms=1h\nmax.length=9");
    await confirm("Preview");
    await button("Edit").click();
    await button("Preview").click();
    await button("Create queue").click();
    await tidelog(["queue", "send", "mail", "a", "b"]);
    await follow("Settings");
    await expect(page, "1 hour");
    await follow("Change max.length");
    await field("value").fill("5");
    await button("Preview").click();
    await confirm("Save");
    await expect(page, "max.length is set to 5.");
    await follow("Purge …");
    await confirm("Purge queue");
    await expect(page, "Purged 2 records");
    await follow("Delete queue …");
    await confirm("Delete queue");
    await expect(page, "Deleted queue mail.");
  });
  await check("without scripts: go to a group by a part of its name", async () => {
    await page.goto(address);
    await page.getByRole("link", { name: "Go to…" }).click();
    await page.getByRole("searchbox").fill("bill");
    await button("Find").click();
    await page.getByRole("link", { name: "billing" }).click();
    await expect(page, "billing");
  });
  await page.close();
};
