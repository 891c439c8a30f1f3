// Timestamps arrive in UTC and are optionally shown in the user's time zone.

const DATE = { year: "numeric", month: "2-digit", day: "2-digit" };
const CLOCK = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const AGES = [["day", 86400], ["hour", 3600], ["minute", 60], ["second", 1]];

const isLocal = () => localStorage.getItem("zone") === "local";
let written = {};

/** Formats a date as `2026-01-02 03:04:05 CET`, or, with `isClock`, as `03:04 CET`. */
const write = (at, isClock, isExact) => {
  const kind = isClock ? "clock" : "date";
  written[kind] ??= new Intl.DateTimeFormat("en", {
    ...(isClock ? CLOCK : { ...DATE, ...CLOCK, second: "2-digit" }),
    timeZone: isLocal() ? undefined : "UTC",
    timeZoneName: "short",
  });
  const parts = written[kind].formatToParts(at).map(({ type, value }) => [type, value]);
  const { year, month, day, hour, minute, second, timeZoneName } = Object.fromEntries(parts);
  const fraction = isExact ? `.${String(at.getUTCMilliseconds()).padStart(3, "0")}` : "";
  return isClock
    ? `${hour}:${minute} ${timeZoneName}`
    : `${year}-${month}-${day} ${hour}:${minute}:${second}${fraction} ${timeZoneName}`;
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
  button.hidden = false;
  show();
};
