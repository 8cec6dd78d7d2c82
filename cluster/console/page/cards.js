// A card of all nodes: its problems, its metrics side by side, and its actions.
import { actionButton } from "./actions.js";
import { el } from "./dom.js";
import { isUnknown, lamp, problem, show, tableHead, words } from "./format.js";
import { record, sparkline } from "./spark.js";
import { nodeName, roleOf, status, worst } from "./status.js";

/** Labels for the metrics whose JSON names do not explain themselves. */
const labels = new Map(Object.entries({
  "database.reads_moved": "reads retried",
  "database.reads_extra": "reads on the master due to lag",
  "database.own_waited": "read-your-writes waits",
  "database.own_on_master": "read-your-writes reads on the master",
  "database.master_sought": "master discovery started",
  "database.moved_here": "reads retried here",
  "database.lag": "lag in bytes",
  "leader.looks": "lease reads",
  "leader.evidences": "ended leader sessions",
  "leader.fault": "last error",
  "leader.faults": "database errors",
  "sockets.homes": "partitions led",
  "sockets.solo": "partitions without a replica",
  "sockets.orphans": "partitions without a leader",
  "sockets.conns": "connections",
  "sockets.fresh": "new subscriptions",
  "sockets.behind": "closed as too slow",
  "sockets.asked": "requests to partition leaders",
  "sockets.terms": "partition takeovers",
  "jobs.given_back": "interrupted",
  "jobs.taken": "results refused after rescue",
  "jobs.faults": "database errors",
  "configuration.taken": "versions received",
}));

/**
 * @param {string} card
 * @param {string} name
 */
const label = (card, name) => labels.get(`${roleOf(card)}.${name}`) ?? words(name);

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>[]}
 */
const isTable = (value) => Array.isArray(value) && value.length > 0 && value.every(isObject);

/**
 * Reports whether a metric is zero, empty or unknown. On an unhealthy card, "no" may be the cause.
 * @param {unknown} value
 * @param {boolean} healthy
 * @returns {boolean}
 */
function isIdle(value, healthy) {
  if (value === false) return healthy;
  if (!value || isUnknown(value)) return true;
  return typeof value === "object" && Object.values(value).every((x) => isIdle(x, healthy));
}

/**
 * Lifts the fields of nested objects to the top.
 * @param {unknown} stats
 */
function flatten(stats) {
  /** @type {Map<string, unknown>} */
  const metrics = new Map();
  for (const [name, value] of Object.entries(isObject(stats) ? stats : stats === null ? {} : { value: stats })) {
    if (!isObject(value)) metrics.set(name, value);
    else for (const [inner, x] of Object.entries(value)) metrics.set(`${name}: ${inner}`, x);
  }
  return metrics;
}

/** Records the numbers of all cards for their charts. */
export function recordCards() {
  for (const node of status.nodes) {
    for (const card of node.cards) {
      for (const [name, value] of flatten(card.stats)) {
        if (typeof value === "number") record(`${node.id}|${card.name}|${name}`, value, Date.parse(status.at));
      }
    }
  }
}

/**
 * @param {string} text
 * @param {Node[]} charts
 */
const cell = (text, ...charts) => el("td", { class: text.length > 40 && "long" }, text, ...charts);

/**
 * Shows the rows that the nodes report for one list. Equal rows appear once.
 * @param {string} card
 * @param {{by: string, row: Record<string, unknown>}[]} reports
 * @param {number} nodes how many nodes have the card
 * @param {boolean} healthy
 */
function listTable(card, reports, nodes, healthy) {
  const columns = [...new Set(reports.flatMap(({ row }) => Object.keys(row)))]
    .filter((column) => column !== "address" || !reports.every(({ row }) => row.server)) // its long form
    .filter((column) => reports.some(({ row }) => !isIdle(row[column], healthy)));
  /** @type {Map<string, {cells: string[], by: Set<string>}>} */
  const distinct = new Map();
  for (const { by, row } of reports) {
    const cells = columns.map((column) => show(column, row[column]));
    const key = JSON.stringify(cells);
    distinct.set(key, { cells, by: (distinct.get(key)?.by ?? new Set()).add(by) });
  }
  const rows = [...distinct.values()];
  const differ = rows.some(({ by }) => by.size < nodes);
  return el("div", { class: "scroll" }, el("table", {},
    tableHead([...differ ? ["seen by"] : [], ...columns.map((column) => label(card, column))]),
    el("tbody", {}, ...rows.map(({ cells, by }) => el("tr", {},
      differ && cell(by.size === nodes ? "every node" : [...by].map(nodeName).join(", ")),
      ...cells.map((text) => cell(text)))))));
}

/** @param {string} name */
export const cardProblems = (name) => status.nodes.flatMap(({ id, cards }) => cards
  .filter((card) => card.name === name && card.error)
  .map((card) => problem({ ...card, text: `${nodeName(id)}: ${card.error}` })));

/**
 * @param {string} name
 * @param {string[]} [presented] set if a view presents the card, to the actions that it offers. The
 *   card is then folded, except for its other actions.
 */
export function cardSection(name, presented) {
  const reports = status.nodes.flatMap(({ id, cards }) =>
    cards.filter((c) => c.name === name).map((card) => ({ id, card, metrics: flatten(card.stats) })));
  const level = worst(reports.map(({ card }) => card.level));
  const healthy = level === "green";
  const panel = el("article", { class: `panel ${level}` }, ...presented ? [] : cardProblems(name));
  /** @type {Set<string>} */
  const scalars = new Set();
  /** @type {Map<string, {by: string, row: Record<string, unknown>}[]>} */
  const lists = new Map();
  for (const { id, metrics } of reports) {
    for (const [key, value] of metrics) {
      if (!isTable(value)) scalars.add(key);
      else lists.set(key, [...lists.get(key) ?? [], ...value.map((row) => ({ by: id, row }))]);
    }
  }
  const actions = (reports[0].card.actions ?? []).filter((action) => !presented?.includes(action.name));
  const controls = status.allow_actions && actions.length > 0 &&
    el("div", { class: presented ? "actions" : "controls" }, ...actions.map((action) => actionButton(name, action)));
  if (controls && !presented) panel.append(controls);
  /** @param {string[]} keys */
  const metricTable = (keys) => el("div", { class: "scroll" }, el("table", {},
    tableHead(["", ...reports.map(({ id, card }) => el("span", {}, lamp(card.level), " ", nodeName(id)))]),
    el("tbody", {}, ...keys.map((key) => el("tr", {}, el("th", { scope: "row" }, label(name, key)),
      ...reports.map(({ id, metrics }) =>
        cell(show(key, metrics.get(key)), ...sparkline(`${id}|${name}|${key}`))))))));
  const keys = [...scalars].filter((key) => !lists.has(key));
  const idle = keys.filter((key) => reports.every(({ metrics }) => isIdle(metrics.get(key), healthy)));
  const active = keys.filter((key) => !idle.includes(key));
  if (active.length) panel.append(metricTable(active));
  for (const [key, rows] of lists) {
    panel.append(el("h4", {}, words(key)), listTable(name, rows, reports.length, healthy));
  }
  if (idle.length) {
    const summary = el("summary", {}, `${idle.length} more that are zero or empty on every node`);
    panel.append(el("details", { "data-key": "idle" }, summary, metricTable(idle)));
  }
  if (!panel.hasChildNodes()) panel.append("The check passes on every node.");
  const content = presented ? [controls, el("details", { "data-key": "raw" }, el("summary", {}, `Raw figures: ${name}`), panel)]
    : [el("h2", {}, name), panel];
  return el("section", { "data-key": name, "aria-label": name }, ...content);
}
