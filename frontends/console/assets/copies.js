// Copy buttons: inside each `pre` block, and after each element with `data-copy`.

import { make } from "./make.js";

const copy = async (value) => {
  if (navigator.clipboard) return navigator.clipboard.writeText(value);
  // The Clipboard API is unavailable to pages served over plain HTTP from a remote host.
  const area = make("textarea", { value });
  const focused = document.activeElement;
  document.body.append(area);
  area.select();
  const isCopied = document.execCommand("copy");
  area.remove();
  focused?.focus();
  if (!isCopied) throw new Error("the browser denied clipboard access");
};

const button = (value) => {
  const button = make("button", { type: "button", className: "copy" }, "Copy");
  button.addEventListener("click", async (event) => {
    event.preventDefault();
    const outcome = await copy(value).then(() => "Copied", () => "Copy failed");
    button.textContent = outcome;
    setTimeout(() => { button.textContent = "Copy"; }, 1500);
  });
  return button;
};

/** Adds copy buttons below `root`. */
export const enableCopies = (root) => {
  for (const text of root.querySelectorAll("pre")) text.prepend(button(text.textContent));
  for (const text of root.querySelectorAll("[data-copy]")) {
    text.after(" ", button(text.dataset.copy || text.textContent));
  }
};
