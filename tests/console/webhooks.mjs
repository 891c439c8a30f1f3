// A webhook from its creation to its deletion, with an HTTPS receiver on loopback.

import { check } from "./checks.mjs";
import { HOSTILE } from "./cluster.mjs";
import { receiver, tlsReceiver } from "./receiver.mjs";

/** A webhook that has failed, for the checks of every page. */
export const subscribe = ({ address, tidelog }) =>
  tidelog(["webhook", "create", "gone", "--topic", "hostile", "--from", "earliest", "--subject-prefix", HOSTILE,
    "--on-failure", "wait", "--to", `${receiver}/gone`, "--url", new URL(address).origin]);

export const webhooks = (page, { address }) =>
  check("a webhook is created, tested, paused and deleted", async () => {
    const field = (name) => page.locator(`main [name=${name}]`);
    const press = async (name, expected) => {
      await page.getByRole("button", { name, exact: true }).click();
      await page.getByRole("status").getByText(expected).waitFor();
    };
    await page.goto(`${address}webhooks`);
    await page.getByRole("link", { name: "New webhook" }).click();
    await field("name").fill("clicked");
    await field("topic").fill("orders");
    await field("url").fill(tlsReceiver);
    await press("Create webhook", "whsec_");
    await press("Send test event", "HTTP status 200");
    await press("Pause", "is paused");
    await press("Resume", "is active");
    await page.getByRole("link", { name: "Delete webhook" }).click();
    await field("name").fill("clicked");
    await press("Delete webhook", "Deleted");
  });
