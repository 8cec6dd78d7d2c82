// Formatting of values, and the small elements that all views share.
import { el } from "./dom.js";
import { abbreviate, isKnownNode, isUUID, nodeName } from "./status.js";

/** @param {number} n */
export const count = (n) => n.toLocaleString("en");

/** @param {number} n events per second */
export const rate = (n) => `${n >= 10 || n === 0 ? count(Math.round(n)) : n.toFixed(1)}/s`;

/** @param {number} s seconds */
export function span(s) {
  if (s === 0) return "0 s";
  const size = Math.abs(s);
  if (size < 0.001) return `${(s * 1e6).toFixed(0)} µs`;
  if (size < 1) return `${(s * 1e3).toFixed(1)} ms`;
  if (size < 120) return `${s.toFixed(size < 10 ? 1 : 0)} s`;
  if (size < 7200) return `${Math.round(s / 60)} min`;
  if (size < 172800) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86400)} d`;
}

/** @param {string | undefined} iso */
export function ago(iso) {
  const at = Date.parse(iso ?? "");
  if (!(at > 0)) return "–";
  const s = (Date.now() - at) / 1000;
  return Math.abs(s) < 2 ? "now" : s < 0 ? `in ${span(-s)}` : `${span(s)} ago`;
}

/** @param {string} iso */
export const clock = (iso) => new Date(iso).toLocaleTimeString("en-GB");

/** @param {string} name a JSON field */
export const words = (name) => name.replace(/_seconds$/, "").replaceAll("_", " ");

/**
 * Reports whether a metric is -1, as a number or as a duration.
 * @param {unknown} value
 */
export const isUnknown = (value) => value === -1 || value === -1e-9;

/**
 * Formats a metric. It abbreviates times, IDs and hashes, so it is not for text from users.
 * @param {string} name
 * @param {unknown} value
 * @returns {string}
 */
export function show(name, value) {
  if (value === null || value === undefined || value === "") return "–";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (isUnknown(value)) return "unknown";
  if (typeof value === "number") return name.endsWith("_seconds") ? span(value) : count(value);
  if (Array.isArray(value)) return value.map((x) => show(name, x)).join(", ") || "–";
  if (typeof value === "object") {
    const set = Object.entries(value).filter(([, x]) => x);
    return set.map(([k, x]) => `${words(k)} ${show(k, x)}`).join(", ") || "–";
  }
  const text = String(value);
  if (/^\d{4}-\d\d-\d\dT/.test(text)) return ago(text);
  if (isUUID(text)) return isKnownNode(text) || /(saved_by|leader_id)$/.test(name) ? nodeName(text) : abbreviate(text);
  return /^[0-9a-f]{32,}$/.test(text) ? `${text.slice(0, 12)}…` : text;
}

/** @param {string} level */
export const lamp = (level) => el("span", { class: `lamp ${level}`, role: "img", "aria-label": level });

/**
 * @param {string} text
 * @param {string} [kind] a class
 */
export const badge = (text, kind = "") => el("span", { class: `badge ${kind}` }, text);

/** @param {{level: string, text: string, remedy?: string}} problem */
export const problem = ({ level, text, remedy }) => el("p", { class: `why ${level}` },
  el("b", {}, `${level}: `), text, remedy && el("small", {}, `What to do: ${remedy}`));

/** @param {[string, string | undefined | false][]} pairs those without a value are left out */
export const definitions = (pairs) =>
  el("dl", {}, ...pairs.flatMap(([name, value]) => value ? [el("dt", {}, name), el("dd", {}, value)] : []));

/** @param {import("./dom.js").Child[]} titles */
export const tableHead = (titles) =>
  el("thead", {}, el("tr", {}, ...titles.map((title) => el("th", { scope: "col" }, title))));
