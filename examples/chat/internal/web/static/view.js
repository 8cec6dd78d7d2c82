// Makes elements of messages, rooms and people.

import { session } from "./api.js";
import { draw } from "./extensions.js";
import { fileName, splitLinks } from "./text.js";

/** el("li", {class: "x"}, child, …): text children are text, never markup. */
export function el(tag, attributes = {}, ...children) {
  const e = document.createElement(tag);
  for (const [k, v] of Object.entries(attributes)) {
    if (k.startsWith("on")) e.addEventListener(k.slice(2), v);
    else if (v !== undefined && v !== false) e.setAttribute(k, v === true ? "" : v);
  }
  e.append(...children.filter((c) => c !== null && c !== undefined));
  return e;
}

function hue(name) {
  let h = 0;
  for (const c of name) h = (h * 31 + c.codePointAt(0)) % 360;
  return String((h * 137) % 360);
}

export function tint(e, name) {
  e.style.setProperty("--hue", hue(name));
  return e;
}

export function face(name) {
  const letters = name.split(/[ ._-]+/).filter(Boolean).map(([first]) => first);
  const text = (letters.length > 1 ? letters : [...name]).slice(0, 2).join("").toUpperCase();
  return tint(el("span", { class: "face", "aria-hidden": "true" }, text), name);
}

const clock = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit" });
const full = new Intl.DateTimeFormat(undefined, { dateStyle: "full", timeStyle: "medium" });
const day = new Intl.DateTimeFormat(undefined, { weekday: "long", day: "numeric", month: "long", year: "numeric" });
const dated = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

export const dayOf = (at) => new Date(at).toDateString();
export const dayText = (at) => (dayOf(at) === dayOf(Date.now()) ? "Today" : day.format(at));

const escaped = (key) => key.split("/").map(encodeURIComponent).join("/");

/** @type {Map<string, string>} */
const realNames = new Map();

/**
 * Returns the name that a file was uploaded with. Its key has only an ASCII form of it.
 * @param {string} url
 * @param {string} ascii
 * @returns {Promise<string>}
 */
async function realName(url, ascii) {
  if (/-|^file/.test(ascii) && !realNames.has(url)) {
    const response = await fetch(url, { method: "HEAD" }).catch(() => null);
    if (response?.ok) realNames.set(url, fileName(response.headers.get("Content-Disposition") ?? ""));
  }
  return realNames.get(url) || ascii;
}

function attachment(key) {
  const path = `${escaped(key)}?as=${encodeURIComponent(session.user)}`; // The demo has a cookie for each user.
  const url = `/api/v4/files/${path}`;
  const name = key.slice(key.lastIndexOf("/") + 1);
  const named = realName(url, name);
  const chip = () => {
    const a = el("a", { class: "file", href: url, download: name }, icon("M7 3h7l5 5v13H7zM14 3v5h5"), name);
    named.then((real) => (a.download = a.lastChild.textContent = real));
    return a;
  };
  const size = /\.(\d+)x(\d+)\/[^/]*$/.exec(key); // of pictures that have a preview
  if (!size) return chip();
  const scale = Math.min(1, 420 / size[1], 320 / size[2]);
  const src = `/api/v4/previews/${path}`;
  const img = el("img", { src, alt: name, loading: "lazy", width: Math.max(1, Math.round(size[1] * scale)), height: Math.max(1, Math.round(size[2] * scale)) });
  const link = el("a", { class: "picture", href: url, target: "_blank", rel: "noopener" }, img);
  named.then((real) => (img.alt = real));
  let tries = 0;
  img.addEventListener("error", async () => {
    const answer = await fetch(src).catch(() => null); // an image does not report why it failed to load
    if (answer?.status === 404) link.replaceWith(chip());
    else setTimeout(() => (img.src = `${src}&try=${tries}`), Math.min(300 * 2 ** tries++, 30000)); // the server may be busy, or another one by then
  });
  return link;
}

function icon(path) {
  const ns = "http://www.w3.org/2000/svg";
  const svg = document.createElementNS(ns, "svg");
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", "true");
  svg.append(document.createElementNS(ns, "path"));
  svg.firstChild.setAttribute("d", path);
  return svg;
}

// Text with its addresses as links; odd parts of the split are those.
const linked = (text) => splitLinks(text).map((part, i) => (i % 2 ? el("a", { href: part, target: "_blank", rel: "noopener noreferrer" }, part) : part));

/** One message. first: the sender's name stands above it. */
export function message(m, first, actions) {
  const body = el("div", { class: "body" }, ...linked(m.text));
  draw(body, m);
  if (m.file) body.append(attachment(m.file));
  const e = tint(el("li", { class: `msg${first ? " first" : ""}${m.state ? " sending" : ""}${m.state === "failed" ? " failed" : ""}` }), m.user);
  if (first) {
    const format = "where" in m ? dated : clock; // The results of a search have no day dividers.
    const at = el("time", { datetime: new Date(m.at).toISOString(), title: full.format(m.at) }, format.format(m.at));
    e.append(face(m.user), el("div", { class: "by" }, el("b", {}, m.user), at, m.where ? el("button", { type: "button", class: "plain", onclick: () => actions.show(m) }, `in ${m.where}`) : null));
  }
  e.append(body);
  if (m.state === "retrying") body.append(el("span", { class: "state" }, "  · not taken yet, trying again"));
  if (m.state === "failed") {
    body.append(el("div", { class: "state" }, `not sent: ${m.error} `,
      el("button", { type: "button", class: "plain", onclick: () => actions.again(m) }, "Try again"),
      el("button", { type: "button", class: "plain", onclick: () => actions.drop(m) }, "Remove")));
  }
  return e;
}

/** Makes the children of parent those of list, [{key, sign, make}]: what has the same key and sign is left alone. */
export function reconcile(parent, list) {
  const old = new Map();
  // What goes is removed first, or everything after it would be moved, and lose its selection and focus.
  const wanted = new Set(list.map(({ key }) => key));
  for (const e of [...parent.children]) {
    if (wanted.has(e.dataset.key)) old.set(e.dataset.key, e);
    else e.remove();
  }
  let at = parent.firstElementChild;
  for (const { key, sign, make } of list) {
    let e = old.get(key);
    old.delete(key);
    if (!e || e.dataset.sign !== sign) {
      const fresh = make();
      fresh.dataset.key = key;
      fresh.dataset.sign = sign;
      if (e) {
        if (e === at) at = fresh;
        e.replaceWith(fresh);
      }
      e = fresh;
    }
    if (e === at) at = at.nextElementSibling;
    else parent.insertBefore(e, at);
  }
}
