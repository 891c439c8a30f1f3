// The schema registry: its pages, and records that are encoded and decoded.

import { check } from "./checks.mjs";
import { HOSTILE, start } from "./cluster.mjs";
import { isAccessible } from "./pages.mjs";
import { isText } from "./text.mjs";

const record = (name, fields) => JSON.stringify({ type: "record", name, doc: HOSTILE, fields });
const ID = { name: "id", type: "long" };
const PRICE = { name: "price", type: ["null", "Money"], default: null };
const MONEY = `shop/../money ${HOSTILE}`;

/** Registers subjects of all three formats. */
export const register = async ({ address, tidelog }) => {
  await tidelog(["topic", "create", "sales", "--partitions", "1"]);
  for (const [subject, body] of [
    [MONEY, { schema: record("Money", [{ name: "cents", type: "int" }]) }],
    ["sales-value", { schema: record("Sale", [ID]) }],
    ["sales-value", { schema: record("Sale", [ID, PRICE]), references: [{ name: "Money", subject: MONEY, version: 1 }] }],
    ["sales-key", { schemaType: "PROTOBUF", schema: `syntax = "proto3";\n\nmessage Shop {\n  string city = 1;\n}\n` }],
    ["notes", { schemaType: "JSON", schema: `{"type":"object"}` }],
  ]) {
    const response = await fetch(new URL(`/subjects/${encodeURIComponent(subject)}/versions`, address), {
      method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body),
    });
    if (!response.ok) throw new Error(`registering ${subject}: ${await response.text()}`);
  }
};

export const schemas = async (scripted, { address, binary }) => {
  const page = await scripted.context().browser().newPage({ javaScriptEnabled: false });
  const link = (name) => page.getByRole("link", { name }).first();
  const field = (name) => page.locator(`main [name=${name}]`);

  await check("without scripts: encode a message, which the live page decodes", async () => {
    await scripted.goto(`${address}topics/sales/tail`);
    await page.goto(`${address}topics/sales/produce`);
    await field("key_kind").selectOption("schema");
    await field("key").fill(JSON.stringify({ city: HOSTILE }));
    await field("value_kind").selectOption("schema");
    await field("value").fill(`{"id": 17, "price": null}`);
    await page.getByRole("button", { name: "Produce" }).click();
    await page.getByText("shown as JSON from Protobuf").waitFor();
    await scripted.getByText(`{"id":17,"price":null}`).waitFor();
    await isText(scripted);
    await scripted.getByRole("link", { name: "schema 3" }).click();
    await scripted.getByRole("heading", { name: "Schema 3" }).waitFor();
  });
  await check("without scripts: from a topic to its subject, a difference and a reference", async () => {
    await page.goto(`${address}topics/sales`);
    await link("Value schema").click();
    await link("Compare with version 1").click();
    await page.locator("ins", { hasText: `"name": "price"` }).waitFor();
    await isAccessible(scripted, page.url());
    await isText(scripted);
    await link("version 2").click();
    await link("shop/../money").click();
    await page.getByRole("heading", { name: "shop/../money <img" }).waitFor();
    await link("schema 3").waitFor();
  });
  await check("without scripts: a compatibility check lists its reasons", async () => {
    await page.goto(`${address}schemas/subject?name=sales-value`);
    await link("Check compatibility").click();
    await field("schema").fill((await field("schema").inputValue()).replace(`"long"`, `"string"`));
    await page.getByRole("button", { name: "Check" }).click();
    await page.getByRole("listitem").filter({ hasText: "Sale.id" }).waitFor();
  });
  await check("without the registry, its section is hidden and explains itself", async () => {
    const plain = await start(binary);
    try {
      await page.goto(`${plain.address}jump`);
      if (await link("Schemas").count()) throw new Error("the menu or the palette has Schemas");
      await page.goto(`${plain.address}schemas`);
      await page.getByText("schema.registry.enable").waitFor();
    } finally {
      plain.stop();
    }
  });
  await page.close();
};
