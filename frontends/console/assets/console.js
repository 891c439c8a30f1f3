// Progressive enhancements. Every page works without JavaScript.
// Pages with their own script import the modules in this directory.

import { enableCopies } from "./copies.js";
import { enableDetails } from "./details.js";
import { openJump } from "./jump.js";
import { listen } from "./keys.js";
import { enableZones } from "./times.js";

enableZones(document.querySelector("[data-zone]"));
enableCopies(document);
enableDetails(document);

const jump = document.querySelector("[data-jump]");
jump.addEventListener("click", (event) => {
  // A modified click opens the page in a new tab or window.
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  openJump();
});
listen(document.querySelector("[data-keys]"));

// Typing into the field of a choice selects it, and selecting a choice clears the other fields.
document.addEventListener("input", ({ target }) => {
  const radio = target.type === "radio" ? target : target.closest(".choice")?.querySelector("[type=radio]");
  if (!radio) return;
  radio.checked = true;
  for (const field of radio.closest("fieldset")?.querySelectorAll(".choice:has([type=radio]) > input:not([type])") ?? []) {
    if (!field.parentElement.contains(radio)) field.value = "";
  }
});

// Prevents a double click from submitting a form twice.
const sent = new WeakMap();
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  if (event.timeStamp - (sent.get(form) ?? -Infinity) < 2000) event.preventDefault();
  else sent.set(form, event.timeStamp);
});
