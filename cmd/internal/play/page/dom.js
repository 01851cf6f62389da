// Functions that create elements. Text becomes a text node, never markup.

const svgSpace = 'http://www.w3.org/2000/svg';

export const $ = (id) => document.getElementById(id);

/** Creates an HTML element with attributes and children, which are elements or text. */
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** Creates an SVG element. */
export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS(svgSpace, tag), attributes, children);

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else set(element, name, value);
  }
  element.append(...children);
  return element;
}

/** Sets an attribute if it differs. False and null remove it. */
export function set(element, name, value) {
  const text = value === true ? '' : String(value);
  if (value === false || value == null) element.removeAttribute(name);
  else if (element.getAttribute(name) !== text) element.setAttribute(name, text);
}

/** Sets the text if it differs. Otherwise the user would lose a selection in it. */
export function write(element, text) {
  if (element.textContent !== String(text)) element.textContent = text;
}

/** Returns a function that redraws only when its input has changed. */
export function whenChanged(draw) {
  let last;
  return (value, ...rest) => {
    const now = JSON.stringify(value);
    if (now !== last) draw(value, ...rest);
    last = now;
  };
}

export const number = (n) => n.toLocaleString('en');
