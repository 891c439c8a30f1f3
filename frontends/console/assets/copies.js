// Buttons that copy: in each command or text that stands by itself (`pre`), and behind what has
// `data-copy`.

import { make } from "./make.js";

const copy = async (value) => {
  if (navigator.clipboard) return navigator.clipboard.writeText(value);
  // Browsers keep the clipboard from pages that come by plain HTTP from another machine.
  const area = make("textarea", { value });
  const focused = document.activeElement;
  document.body.append(area);
  area.select();
  const isCopied = document.execCommand("copy");
  area.remove();
  focused?.focus();
  if (!isCopied) throw new Error("the browser does not let pages copy");
};

const button = (value) => {
  const button = make("button", { type: "button", className: "copy" }, "Copy");
  button.addEventListener("click", async (event) => {
    event.preventDefault();
    const said = await copy(value).then(() => "Copied", () => "Not copied");
    button.textContent = said;
    setTimeout(() => { button.textContent = "Copy"; }, 1500);
  });
  return button;
};

/** Adds the buttons in a part of the page. */
export const offerCopies = (root) => {
  for (const text of root.querySelectorAll("pre")) text.prepend(button(text.textContent));
  for (const text of root.querySelectorAll("[data-copy]")) {
    text.after(" ", button(text.dataset.copy || text.textContent));
  }
};
