// Every page with long names, on a laptop and on a phone. SCREENSHOTS names a directory for their pictures.

import { check, none } from "./checks.mjs";
import { until } from "./cluster.mjs";
import { walk } from "./pages.mjs";

/** A name of 75 characters at which no line can break. */
export const long = (start) => `${start}.`.padEnd(75, "eu.west.production.");

const WIDTHS = [1280, 390];

/** Runs in the browser: what reaches beyond the window, or hides in a table that scrolls. */
const overflows = () => {
  const found = [];
  const excess = document.documentElement.scrollWidth - innerWidth;
  if (excess > 0) found.push(`the page is ${excess} px wider than the window`);
  const isVisible = (element) => {
    const { width, right } = element.getBoundingClientRect();
    const box = element.closest(".wide, .card")?.getBoundingClientRect().right ?? innerWidth;
    return width > 0 && right <= Math.min(box, innerWidth) + 1;
  };
  for (const table of document.querySelectorAll("main table")) {
    for (const { cellIndex, textContent } of table.querySelectorAll("thead th")) {
      // A phone may scroll to the other columns.
      if (innerWidth < 1000 && !/^(lag|state|depth)/i.test(textContent)) continue;
      const cells = [...table.tBodies[0].rows].map((row) => row.cells[cellIndex]).filter((cell) => cell?.textContent.trim());
      if (!cells.every((cell) => cell.closest(".state") || isVisible(cell))) found.push(`the column “${textContent}” is off the screen`);
    }
  }
  for (const control of document.querySelectorAll("button, .button, input:not([type=hidden]), select")) {
    const isCut = control.checkVisibility() && !control.closest(".wide") && !isVisible(control);
    if (isCut) found.push(`${control.outerHTML.slice(0, 80)} is cut off`);
  }
  return found;
};

/** Checks the current page at both widths. */
export const fits = async (page, label) => {
  const wrong = [];
  for (const width of WIDTHS.toReversed()) {
    await page.setViewportSize({ width, height: 800 });
    const path = `${process.env.SCREENSHOTS}/${label.replace(/\W+/g, "-")}-${width}.png`;
    if (process.env.SCREENSHOTS) await page.screenshot({ path, fullPage: true });
    wrong.push(...(await page.evaluate(overflows)).map((text) => `at ${width} px, ${text}`));
  }
  none(wrong);
};

const post = async (url, body, headers = {}) => {
  const response = await fetch(url, { method: "POST", headers: { "content-type": "application/json", ...headers }, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${url}: ${await response.text()}`);
};

const fill = async ({ address, brokers, tidelog, source, receiver }) => {
  const [topic, group, queue, failed, user] = ["topic", "group", "queue", "failed", "user"].map(long);
  await source.tidelog(["topic", "create", long("remote"), "--partitions", "1"]);
  await tidelog(["user", "add", user], "a long password\n");
  for (const line of [
    `acl add --user ${user} --topic ${topic} --read`,
    `topic create ${topic} --partitions 2`,
    `produce ${topic} ${long("value")} --partition 0 --key ${long("key")} --header ${long("header")}=${long("value")}`,
    `consume ${topic} --from-beginning --group ${group} -n 1`,
    `queue create ${failed}`,
    `queue create ${queue} --dead-letter-queue ${failed}`,
    `queue send ${queue} first second`,
    `queue take ${queue} --reject -n 1`,
    `link create ${long("link").slice(0, 60)} --source far --topics remote\\..*`,
    `webhook create ${long("hook").slice(0, 60).replaceAll(".", "_")} --topic ${topic} --to ${receiver}/${long("path")} --url ${new URL(address).origin}`,
  ]) await tidelog(line.split(" "));
  const [exchange, encoded] = ["exchange", "queue:encoded"].map(long);
  await post(`http://${brokers[0].endpoints["amqp-management"]}/api/definitions/%2F`, {
    exchanges: [{ name: exchange, type: "topic" }],
    queues: [{ name: encoded }],
    bindings: [{ source: exchange, destination: encoded, destination_type: "queue", routing_key: long("key") }],
  }, { authorization: `Basic ${btoa("guest:guest")}` });
  await post(new URL(`/subjects/${topic}-value/versions`, address), { schema: `"string"` });
  // The overview's tables come from samples.
  await until("the overview lists the group", async () => {
    await tidelog(["produce", topic, "more"]);
    return (await (await fetch(address)).text()).includes(group);
  });
};

export const layout = async (page, { secured }) => {
  const cluster = await secured();
  const { address } = cluster;
  await fill(cluster);
  const { addresses } = await walk(page, address, (link) => link.includes("production"));
  const further = [
    `search?key=${long("key")}`,
    `jump?find=production`,
    `topics/${long("topic")}/search?find=production`,
    `topics/${long("topic")}/groups`,
    `topics/${long("topic")}/message?partition=0&offset=0`,
    `queues/${long("queue")}/letters`,
    `topics/${long("missing")}`,
  ];
  for (const place of [...addresses, ...further.map((path) => address + path)]) {
    const { pathname, search } = new URL(place);
    const label = (pathname + (further.includes(place.slice(address.length)) ? search : "")).replace(/[._]eu[\w.%-]*/g, "");
    await check(`with long names: ${label}`, async () => {
      await page.goto(place);
      await fits(page, label);
    });
  }
};
