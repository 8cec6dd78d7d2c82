// Building and updating the document. Text is never parsed as HTML.

/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */
/** @typedef {Node | string | null | undefined | false} Child */

/** @param {string} id */
export const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} id of an input or select element */
export const field = (id) => /** @type {HTMLInputElement} */ ($(id));

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes false and undefined are left out
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === false) continue;
    element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of children) if (child) element.append(child);
  return element;
}

/**
 * Creates an HTML element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export const el = (tag, attributes = {}, ...children) =>
  fill(document.createElement(tag), attributes, children);

/**
 * Creates an SVG element.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * @param {string} label
 * @param {Attributes} attributes
 */
export const button = (label, attributes) => el("button", { type: "button", ...attributes }, label);

/**
 * Handles clicks on all present and future elements that match a selector.
 * @param {string} selector
 * @param {(element: HTMLElement) => unknown} handle
 */
export function onClick(selector, handle) {
  document.addEventListener("click", ({ target }) => {
    const element = target instanceof Element && target.closest(selector);
    if (element instanceof HTMLElement) handle(element);
  });
}

/** @param {Node} node */
const key = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/**
 * Makes the children of parent equal to those given. It reuses elements, matched by position or
 * data-key, so that focus, selection and scrolling stay.
 * @param {Node} parent
 * @param {(Node | null | undefined | false)[]} wanted
 */
export function morph(parent, wanted) {
  const keyed = new Map([...parent.childNodes].filter(key).map((child) => [key(child), child]));
  const keys = new Set(wanted.map((node) => node && key(node)));
  for (const [name, child] of keyed) if (!keys.has(name)) child.remove();
  let at = parent.firstChild;
  for (const node of wanted) {
    if (!node) continue;
    const same = keyed.get(key(node));
    keyed.delete(key(node));
    if (same && same !== at) at = parent.insertBefore(same, at);
    const old = at;
    if (old && old.nodeName === node.nodeName && key(old) === key(node)) {
      at = old.nextSibling;
      patch(old, node);
    } else {
      parent.insertBefore(node, at);
      if (old && !key(old)) {
        at = old.nextSibling;
        old.remove();
      }
    }
  }
  while (at) {
    const surplus = at;
    at = at.nextSibling;
    surplus.remove();
  }
}

/**
 * @param {Node} old
 * @param {Node} node
 */
function patch(old, node) {
  if (!(old instanceof Element && node instanceof Element)) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return;
  }
  if (old instanceof HTMLDetailsElement) node.toggleAttribute("open", old.open);
  if (old instanceof HTMLInputElement) old.checked = node.hasAttribute("checked");
  for (const { name } of [...old.attributes]) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  morph(old, [...node.childNodes]);
}
