// Timestamps arrive in UTC and are optionally shown in the user's time zone.

const DATE = { year: "numeric", month: "2-digit", day: "2-digit" };
const CLOCK = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const AGES = [["day", 86400], ["hour", 3600], ["minute", 60], ["second", 1]];

/** The fields that accept a time, and a time without a zone in them. */
const FIELDS = ["from", "since", "until", "before", "time"].map((name) => `input[name=${name}]:not([type])`).join();
const ZONELESS = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d(?::\d\d){0,2}(?:\.\d+)?))?$/i;

const isLocal = () => localStorage.getItem("zone") === "local";
let written = {};

/** The selected zone at that moment, as `UTC` or `GMT+5:30`. The broker parses both, unlike `IST`. */
const zone = (at) => {
  const east = isLocal() ? -Math.round(at.getTimezoneOffset()) : 0;
  if (east === 0) return "UTC";
  const [hours, minutes] = [Math.floor(Math.abs(east) / 60), Math.abs(east) % 60];
  return `GMT${east > 0 ? "+" : "-"}${hours}${minutes ? `:${String(minutes).padStart(2, "0")}` : ""}`;
};

/** Adds the selected zone to the times in a form that have none, which the broker would read as UTC. */
const addZones = ({ target }) => {
  for (const field of target.querySelectorAll(FIELDS)) {
    const [, date, clock = "00:00"] = field.value.trim().match(ZONELESS) ?? [];
    const time = clock.length === 2 ? `${clock}:00` : clock;
    const at = new Date(`${date}T${time}`);
    if (date && !Number.isNaN(at.getTime())) field.value = `${date} ${time} ${zone(at)}`;
  }
};

/** Formats a date as `2026-01-02 03:04:05 GMT+1`, or, with `isClock`, as `03:04 GMT+1`. */
const write = (at, isClock, isExact) => {
  const kind = isClock ? "clock" : "date";
  written[kind] ??= new Intl.DateTimeFormat("en", {
    ...(isClock ? CLOCK : { ...DATE, ...CLOCK, second: "2-digit" }),
    timeZone: isLocal() ? undefined : "UTC",
  });
  const parts = written[kind].formatToParts(at).map(({ type, value }) => [type, value]);
  const { year, month, day, hour, minute, second } = Object.fromEntries(parts);
  const fraction = isExact ? `.${String(at.getUTCMilliseconds()).padStart(3, "0")}` : "";
  return isClock
    ? `${hour}:${minute} ${zone(at)}`
    : `${year}-${month}-${day} ${hour}:${minute}:${second}${fraction} ${zone(at)}`;
};

const age = (at) => {
  const seconds = (at - Date.now()) / 1000;
  const [unit, size] = AGES.find(([, size]) => Math.abs(seconds) >= size) ?? AGES.at(-1);
  const words = new Intl.RelativeTimeFormat("en", { numeric: "auto" });
  return words.format(Math.round(seconds / size), unit);
};

/** Formats the timestamps below `root` in the selected time zone, with their age as a tooltip. */
export const showTimes = (root) => {
  for (const time of root.querySelectorAll("time[datetime]")) {
    const at = new Date(time.dateTime);
    if (Number.isNaN(at.getTime())) continue;
    time.textContent = write(at, "clock" in time.dataset, time.dateTime.includes("."));
    time.title = age(at);
  }
};

/** Makes `button` toggle between UTC and local time. */
export const enableZones = (button) => {
  const show = () => {
    written = {};
    button.textContent = isLocal() ? "Local time" : "UTC";
    button.title = isLocal() ? "Show times in UTC" : "Show times in your time zone";
    showTimes(document);
  };
  button.addEventListener("click", () => {
    localStorage.setItem("zone", isLocal() ? "utc" : "local");
    show();
  });
  document.addEventListener("submit", addZones);
  button.hidden = false;
  show();
};
