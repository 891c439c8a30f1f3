// Builds elements without parsing HTML strings, so that untrusted text cannot inject markup.

/** An element with properties and children; children are elements or text. */
export const make = (tag, properties, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
};
