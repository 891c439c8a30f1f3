// A dialog that searches pages, topics and groups by name, using `/ui/jump`.

import { make } from "./make.js";

/** The pages, topics and groups with `find` in their names, and whether some may be missing. */
const search = async (find, signal) => {
  const address = `/ui/jump?find=${encodeURIComponent(find)}`;
  try {
    const response = await fetch(address, { headers: { accept: "application/json" }, signal });
    return { found: await response.json(), isIncomplete: response.headers.get("tidelog-incomplete") === "1" };
  } catch {
    return { found: [], isIncomplete: true };
  }
};

const item = ({ kind, name, place }) =>
  make("li", {}, make("a", { href: place }, make("span", {}, name), make("small", {}, kind)));

const build = () => {
  const input = make("input", {
    type: "search", name: "find", placeholder: "A page, topic or group", autocomplete: "off",
    ariaLabel: "Go to a page, topic or group",
  });
  const list = make("ul", {});
  const status = make("p", { className: "hint", role: "status" });
  const form = make("form", { action: "/ui/jump" }, input);
  const dialog = make("dialog", { className: "jump", ariaLabel: "Go to" }, form, list, status);
  const links = () => [...list.querySelectorAll("a")];
  let pending = new AbortController();

  const find = async () => {
    pending.abort();
    const { signal } = (pending = new AbortController());
    const { found, isIncomplete } = await search(input.value, signal);
    if (signal.aborted) return;
    list.replaceChildren(...found.map(item));
    const hint = found.length ? "Enter opens the first result, ↓ selects another" : "No matches";
    status.textContent = isIncomplete ? `${hint}. Some brokers did not respond, so results may be missing.` : hint;
  };
  input.addEventListener("input", find);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    await find();
    links()[0]?.click();
  });
  dialog.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const targets = [input, ...links()];
    const next = targets.indexOf(document.activeElement) + step;
    targets[(next + targets.length) % targets.length].focus();
  });
  // A click on the backdrop closes the dialog.
  dialog.addEventListener("click", (event) => event.target === dialog && dialog.close());
  document.body.append(dialog);
  return { dialog, input, find };
};

let built;

export const openJump = () => {
  built ??= build();
  if (built.dialog.open) return;
  built.input.value = "";
  built.dialog.showModal();
  built.find();
};
