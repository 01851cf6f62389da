// Elements are made from text. Nothing here or elsewhere in the page parses markup, and the
// page's security policy forbids it.

const handlers = ["onclick", "oninput", "onchange", "onsubmit", "onkeydown"];

// el makes an element. Functions are its handlers; attributes that are false or missing are left out.
export function el(tag, attributes, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

// svg makes an element of a drawing.
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

export const button = (text, onclick, kind) => el("button", {type: "button", class: kind, onclick}, text);

// table has a column for each head. An empty head is that of the actions.
export function table(kind, heads, rows) {
  return el("table", {class: kind},
    el("thead", {}, el("tr", {}, heads.map((head) => el("th", {}, head || el("span", {class: "unseen"}, "Actions"))))), el("tbody", {}, rows));
}

// cell is a cell of a table whose rows are cards on a narrow screen. There it shows its label.
export const cell = (label, ...content) => el("td", {"data-label": label}, el("span", {}, content));

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") element[name] = value;
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

function present(children) {
  return children.flat(Infinity).filter((child) => child != null && child !== false && child !== "");
}

// render gives an element these children. What is there already stays, so the focus, the
// selection and the scroll position do too. Elements with different data-key are never the same.
// A field with a data-key keeps what the user has typed into it.
export function render(parent, ...children) {
  const next = document.createDocumentFragment();
  next.append(...present(children));
  updateChildren(parent, next);
  if (parent.closest?.("[data-old]")) fade(parent);
}

// fade takes the colours away that judge the present. What an element shows is of the past.
export function fade(element) {
  for (const judged of element.querySelectorAll(":is(.good, .warn, .bad):not(.events *)")) judged.classList.remove("good", "warn", "bad");
}

const keyOf = (node) => node?.dataset?.key;
const keysOf = (nodes) => new Set([...nodes].map(keyOf).filter((key) => key !== undefined));

// updateChildren pairs children by position, but an element with a data-key stays when others with one come or go before it.
function updateChildren(old, next) {
  const wanted = [...next.childNodes];
  const [oldKeys, wantedKeys] = [keysOf(old.childNodes), keysOf(wanted)];
  const hasGone = (node) => oldKeys.has(keyOf(node)) && !wantedKeys.has(keyOf(node));
  const hasCome = (node) => wantedKeys.has(keyOf(node)) && !oldKeys.has(keyOf(node));
  wanted.forEach((node, i) => {
    while (oldKeys.has(keyOf(node)) && hasGone(old.childNodes[i])) old.childNodes[i].remove();
    const there = old.childNodes[i];
    if (!there) old.append(node);
    else if (hasCome(node) && wantedKeys.has(keyOf(there))) there.before(node);
    else update(there, node);
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

function update(old, next) {
  if (old.nodeName !== next.nodeName || old.dataset?.key !== next.dataset?.key) {
    old.replaceWith(next);
    return;
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const {name} of [...old.attributes]) {
    if (!next.hasAttribute(name) && name !== "open" && name !== "aria-describedby") old.removeAttribute(name);
  }
  for (const {name, value} of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const handler of handlers) old[handler] = next[handler];
  updateChildren(old, next);
  const belongsToUser = old === document.activeElement || old.hasAttribute("data-key");
  if (next.hasAttribute("value") && old.value !== next.value && !belongsToUser) old.value = next.value;
}
