// A dialog that searches pages, topics and groups by name, using `/ui/jump`.

import { make } from "./make.js";

/** The pages, topics and groups with `find` in their names, and the status line for them. */
const search = async (find, signal) => {
  const address = `/ui/jump?find=${encodeURIComponent(find)}`;
  try {
    const response = await fetch(address, { headers: { accept: "application/json" }, signal });
    if (response.redirected) {
      const place = `/ui/login?next=${encodeURIComponent(location.pathname + location.search)}`;
      return { found: [{ kind: "page", name: "Log in", place }], hint: "Your session has ended." };
    }
    const found = await response.json();
    const omitted = Number(response.headers.get("tidelog-omitted"));
    const hints = [
      found.length ? "Enter opens the first result, ↓ selects another." : "No matches.",
      omitted > 0 && `Showing ${found.length} of ${(found.length + omitted).toLocaleString("en")} matches.`,
      response.headers.get("tidelog-incomplete") === "1" && "Some brokers did not respond, so results may be missing.",
    ];
    return { found, hint: hints.filter(Boolean).join(" ") };
  } catch {
    return { found: [], hint: "The console did not respond." };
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
    const { found, hint } = await search(input.value, signal);
    if (signal.aborted) return;
    list.replaceChildren(...found.map(item));
    status.textContent = hint;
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
