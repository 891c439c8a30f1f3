// Keyboard shortcuts. `?` opens a dialog that lists them and can disable them, because speech input
// and assistive tools can trigger them by accident.

import { openJump } from "./jump.js";
import { make } from "./make.js";

const KEYS = [
  [["Ctrl", "K"], "go to a page, topic or group by name"],
  [["/"], "search this page, or the whole console"],
  [["j"], "next row"],
  [["k"], "previous row"],
  [["Enter"], "open the selected row"],
  [["?"], "show shortcuts"],
];

/** The menu's pages, by the first letter of their names. */
const menu = () => [...document.querySelectorAll(".menu a")].map((link) => [link.textContent[0].toLowerCase(), link]);

const areOff = () => localStorage.getItem("keys") === "off";

const select = (field) => {
  field.focus();
  field.select();
};

/** Moves the focus to the first link of another row. */
const row = (step) => {
  const links = [...document.querySelectorAll(".rows tbody tr")].map((row) => row.querySelector("a"));
  const rows = links.filter(Boolean);
  const here = rows.findIndex((link) => link.closest("tr").contains(document.activeElement));
  const next = here < 0 ? 0 : Math.min(Math.max(here + step, 0), rows.length - 1);
  rows[next]?.focus();
};

let help;
const openHelp = () => {
  help ??= build();
  if (!help.open) help.showModal();
};

const build = () => {
  const pages = menu().map(([letter, link]) => [["g", letter], link.textContent]);
  const lines = [...KEYS, ...pages].flatMap(([keys, words]) => [
    make("dt", {}, ...keys.flatMap((key) => [make("kbd", {}, key), " "])), make("dd", {}, words),
  ]);
  const single = make("input", { type: "checkbox", checked: !areOff() });
  single.addEventListener("change", () => localStorage.setItem("keys", single.checked ? "on" : "off"));
  const dialog = make("dialog", { ariaLabel: "Keyboard shortcuts" },
    make("h2", {}, "Keyboard shortcuts"),
    make("dl", { className: "keys" }, ...lines),
    make("label", { className: "check" }, single, "Enable single-key shortcuts"),
    make("form", { method: "dialog" }, make("button", {}, "Close")));
  dialog.addEventListener("click", (event) => event.target === dialog && dialog.close());
  document.body.append(dialog);
  return dialog;
};

/** Installs the shortcuts, and makes `button` open the list of them. */
export const listen = (button) => {
  button.hidden = false;
  button.addEventListener("click", openHelp);
  let before = "";
  document.addEventListener("keydown", (event) => {
    if ((event.ctrlKey || event.metaKey) && event.key === "k") {
      event.preventDefault();
      openJump();
      return;
    }
    const isTyped = event.target.closest("input, select, textarea, dialog, [contenteditable]");
    if (isTyped || event.ctrlKey || event.metaKey || event.altKey || areOff()) return;
    const first = before;
    before = event.key;
    if (first === "g") {
      before = "";
      menu().find(([letter]) => letter === event.key)?.[1].click();
      return;
    }
    const find = document.querySelector("[data-find]");
    const action = {
      "/": () => (find ? select(find) : openJump()), "?": openHelp, j: () => row(1), k: () => row(-1),
    }[event.key];
    if (!action) return;
    event.preventDefault();
    action();
  });
};
