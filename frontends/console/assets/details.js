// Expands a message's row in place, with the key, value and headers from the message's own page.

import { enableCopies } from "./copies.js";
import { make } from "./make.js";

export const expander = () =>
  make("button", { type: "button", className: "expand", ariaExpanded: "false", ariaLabel: "Details" });

/** The part of a message's page that shows its contents; null if the page has none. */
const load = (address) =>
  new Promise((resolve) => {
    // Unlike fetch, this yields an inert document without passing HTML through a string.
    const request = new XMLHttpRequest();
    request.open("GET", address);
    request.responseType = "document";
    request.addEventListener("loadend", () => resolve(request.response?.querySelector("[data-contents]") ?? null));
    request.send();
  });

const toggle = async (button) => {
  const row = button.closest("tr");
  const wasOpen = button.ariaExpanded === "true";
  button.ariaExpanded = String(!wasOpen);
  if (wasOpen) {
    if (row.nextElementSibling?.matches(".details")) row.nextElementSibling.remove();
    return;
  }
  const cell = make("td", { colSpan: row.cells.length, className: "full" }, "Loading…");
  row.after(make("tr", { className: "details" }, cell));
  const address = new URL(row.querySelector("a").href);
  for (const [name, value] of new URLSearchParams(location.search)) {
    // The list's formats. In a search, the same names select the parts to search.
    if (["keys", "values"].includes(name) && value !== "on") address.searchParams.set(name, value);
  }
  cell.replaceChildren((await load(address)) ?? "The message cannot be loaded. Open its offset to see why.");
  enableCopies(cell);
};

export const enableDetails = (root) =>
  root.addEventListener("click", ({ target }) => {
    const isOtherControl = target.closest("a, button:not(.expand)");
    const isSelecting = !target.matches(".expand") && !getSelection().isCollapsed;
    const button = target.closest("tr")?.querySelector(".expand");
    if (button && !isOtherControl && !isSelecting) toggle(button);
  });
