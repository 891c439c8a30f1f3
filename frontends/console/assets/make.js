// Elements without HTML in strings, so that nobody's text becomes a part of the page.

/** An element with properties and children; children are elements or text. */
export const make = (tag, properties, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
};
