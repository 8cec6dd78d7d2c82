// The recent values of metrics, kept while the page is open, and their charts.
import { el, svg } from "./dom.js";
import { rate } from "./format.js";

/** @typedef {[at: number, value: number]} Sample */

const keptSamples = 120;
const keptMillis = 120_000;

/** @type {Map<string, Sample[]>} */
const series = new Map();

/**
 * @param {string} id
 * @param {number} value
 * @param {number} at milliseconds since 1970
 */
export function record(id, value, at) {
  const samples = series.get(id) ?? [];
  series.set(id, samples);
  if (samples.length && samples[samples.length - 1][0] >= at) return;
  samples.push([at, value]);
  while (samples.length > keptSamples || samples[0][0] < at - keptMillis) samples.shift();
}

/**
 * Drops the series that are no longer reported, such as those of stopped nodes.
 * @param {number} now
 */
export function prune(now) {
  for (const [id, samples] of series) if (samples[samples.length - 1][0] < now - keptMillis) series.delete(id);
}

/** @param {string} id */
export const valuesOf = (id) => (series.get(id) ?? []).map(([, value]) => value);

/**
 * Returns the growth per second of a counter between its samples.
 * @param {string} id
 */
export function ratesOf(id) {
  const samples = series.get(id) ?? [];
  return samples.slice(1).map(([at, value], i) => (value - samples[i][1]) / (at - samples[i][0]) * 1000);
}

/**
 * Draws values as a line that fills its box.
 * @param {string} kind a class
 * @param {number[]} values
 * @param {number} low the value at the bottom
 */
export function plot(kind, values, low) {
  const range = Math.max(...values) - low || 1;
  const line = values.length === 1 ? [values[0], values[0]] : values;
  const points = line.map((value, i) =>
    `${(i / (line.length - 1) * 100).toFixed(1)},${(96 - (value - low) / range * 92).toFixed(1)}`).join(" ");
  return svg("svg", { class: kind, viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    points && svg("polygon", { points: `0,100 ${points} 100,100` }), svg("polyline", { points }));
}

/**
 * Returns a small chart of a metric that changes. A metric that only grows is shown as a rate.
 * @param {string} id
 */
export function sparkline(id) {
  const values = valuesOf(id);
  if (values.length < 3 || values.every((value) => value === values[0])) return [];
  const rates = ratesOf(id);
  if (rates.some((r) => r < 0)) return [plot("spark", values, Math.min(...values))];
  const recent = rates.slice(-5);
  const mean = recent.reduce((a, b) => a + b) / recent.length;
  return [el("span", { class: "rate" }, `(${rate(mean)})`), plot("spark", rates, Math.min(...rates))];
}
