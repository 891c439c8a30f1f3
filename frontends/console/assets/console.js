// What HTML cannot do by itself. Every page is complete without it.
// Pages with a script of their own import what they need from the files beside this one.

import { offerCopies } from "./copies.js";
import { offerDetails } from "./details.js";
import { openJump } from "./jump.js";
import { listen } from "./keys.js";
import { offerZones } from "./times.js";

offerZones(document.querySelector("[data-zone]"));
offerCopies(document);
offerDetails(document);

const jump = document.querySelector("[data-jump]");
jump.addEventListener("click", (event) => {
  // Whoever wants it in another tab gets the page.
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  openJump();
});
listen(document.querySelector("[data-keys]"));

// A second click on a button does not change things twice.
const sent = new WeakMap();
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  if (event.timeStamp - (sent.get(form) ?? -Infinity) < 2000) event.preventDefault();
  else sent.set(form, event.timeStamp);
});
