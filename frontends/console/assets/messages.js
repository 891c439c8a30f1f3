// Adds messages to the page as they arrive. Only the newest rows are kept and the rest are counted,
// so memory use stays bounded.

import { expander } from "./details.js";
import { make } from "./make.js";
import { showTimes } from "./times.js";

const ROWS_MAX = 100;

const table = document.querySelector("[data-tail]");
const body = table.tBodies[0];
const status = document.querySelector("[data-tail-status]");
const pause = document.querySelector("[data-pause]");
const address = table.dataset.tail;
const format = new Intl.NumberFormat("en");
let source;
let after = table.dataset.after;
let seen = 0;
let skipped = 0;
let hasGap = false;

const none = () => make("span", { className: "hint" }, "none");

const cell = (className, ...inside) => make("td", { className }, ...inside);

/** Narrow screens show the label in place of the column's heading. */
const labelled = (label, cell) => {
  cell.dataset.label = label;
  return cell;
};

/** A key or value, with the link to its schema or the reason why it is not decoded. */
const shown = (text, { schema, failure }) => [
  make("bdi", {}, text),
  ...(schema ? [" ", make("a", { className: "tag", href: schema.url }, schema.label)] : []),
  ...(failure ? [make("div", { className: "hint" }, `Not decoded: ${failure}`)] : []),
];

const rowOf = ({ partition, offset, time, key, value, kind, notes }) => {
  const href = `${address}/message?partition=${partition}&offset=${offset}`;
  const tombstone = () => make("span", { className: "tag warn" }, "tombstone");
  return make("tr", {},
    cell("whole full", expander(), time ? make("time", { dateTime: time[0] }, time[1]) : none()),
    labelled("Partition", cell("number", String(partition))),
    labelled("Offset", cell("number", make("a", { href }, offset))),
    labelled("Key", cell("raw", ...(key === null ? [none()] : shown(key, notes[0])))),
    cell("raw full", ...(value === null ? [tombstone()] : shown(value, notes[1]))),
    cell("hint whole", kind));
};

const showStatus = (state) => {
  const left = skipped > 0 ? `, ${format.format(skipped)} of them skipped to keep up` : "";
  status.textContent = `${state}. ${hasGap ? "At least " : ""}${format.format(seen)} messages since this page was opened${left}.`;
};

const show = (event) => {
  const { rows, skipped: more, has_gap } = JSON.parse(event.data);
  hasGap ||= has_gap;
  after = event.lastEventId;
  seen += rows.length + more;
  skipped += more;
  const added = rows.map(rowOf).reverse();
  body.prepend(...added);
  added.forEach(showTimes);
  while (body.rows.length > ROWS_MAX) body.lastElementChild.remove();
  showStatus("Live");
};

const start = () => {
  source = new EventSource(`${address}/tail/events?after=${after}&partitions=${table.dataset.partitions}`);
  source.addEventListener("message", show);
  source.addEventListener("open", () => showStatus("Live"));
  // The browser stops reconnecting when the broker rejects the stream, as after a logout.
  source.addEventListener("error", ({ target }) =>
    showStatus(target.readyState === EventSource.CLOSED ? "Disconnected: reload the page" : "Reconnecting"));
  pause.textContent = "Pause";
};

const stop = () => {
  source.close();
  source = undefined;
  pause.textContent = "Resume";
  showStatus("Paused");
};

pause.hidden = false;
pause.addEventListener("click", () => (source ? stop() : start()));
start();
