// A login from another machine, through a proxy that terminates TLS.

import { once } from "node:events";
import { createServer, request } from "node:http";
import { check } from "./checks.mjs";
import { start } from "./cluster.mjs";
import { fits, long } from "./layout.mjs";
import { serve } from "./receiver.mjs";

export const PASSWORD = "a long password";

/** Returns the console's address behind a new proxy. */
export const behindProxy = async (address) => {
  const { hostname, port } = new URL(address);
  const origin = await serve("https", (incoming, outgoing) => {
    const headers = { ...incoming.headers, "x-forwarded-for": "192.0.2.7", "x-forwarded-proto": "https", connection: "close" };
    const forwarded = request({ hostname, port, method: incoming.method, path: incoming.url, headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode, response.headers)));
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });
  return `${origin}/ui/`;
};

/** A broker with a listener that authenticates, so that other machines must log in. */
const startWithLogin = async (binary) => {
  const placeholder = createServer().listen(0, "127.0.0.1");
  await once(placeholder, "listening");
  const { port } = placeholder.address();
  await once(placeholder.close(), "close");
  return start(binary, "--brokers=1", `mqtt.listeners=SASL_PLAINTEXT://127.0.0.1:${port}`);
};

export const proxy = async (scripted, { binary }) => {
  const { address: direct, tidelog, stop } = await startWithLogin(binary);
  const [address, user] = [await behindProxy(direct), long("visitor")];
  const context = await scripted.context().browser().newContext({ ignoreHTTPSErrors: true });
  const page = await context.newPage();
  await check("behind a proxy, a user logs in and returns to the page", async () => {
    await tidelog(["user", "add", user], `${PASSWORD}\n`);
    await page.goto(`${address}topics?find=a`);
    await page.getByLabel("User name").fill(user);
    await page.getByLabel("Password").fill(PASSWORD);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.waitForURL(`${address}topics?find=a`);
    const [cookie] = await context.cookies();
    if (!cookie.secure || !cookie.httpOnly) throw new Error(`the cookie is ${JSON.stringify({ ...cookie, value: "" })}`);
    await fits(page, "logged-in");
  });
  await check("an error page keeps the user's menu", async () => {
    await page.goto(`${address}topics?page=x`);
    await page.getByRole("heading", { name: "Invalid request" }).waitFor();
    await page.getByRole("button", { name: "Log out" }).waitFor();
  });
  await check("after the session has ended, the dialog offers the login", async () => {
    await context.clearCookies();
    await page.keyboard.press("Control+k");
    await page.getByText("Your session has ended.").waitFor();
    await page.locator(".jump a", { hasText: "Log in" }).click();
    await page.getByLabel("Password").waitFor();
  });
  await context.close();
  stop();
};
