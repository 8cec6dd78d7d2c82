// The first view: topology, problems, three charts and the cluster-wide actions.
import { actionButton } from "./actions.js";
import { $, el, morph } from "./dom.js";
import { count, problem, rate, span } from "./format.js";
import { plot, ratesOf, record, valuesOf } from "./spark.js";
import { nodeName, problemsOf, status, statsOf } from "./status.js";
import { databases, renderTopology } from "./topology.js";

/** @param {number[]} numbers */
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);

/**
 * Formats a number of jobs. The runner stops counting a backlog at 10,000.
 * @param {number} n
 */
export const jobCount = (n) => count(n) + (n >= 10_000 ? "+" : "");

/** Each measure returns undefined while the cluster has nothing to measure. */
const charts = [{
  title: "Messages published", view: "sockets", format: rate, missing: "no data yet",
  measure() {
    const rates = statsOf("sockets").flatMap(({ node }) => ratesOf(`${node.id}|sockets|published`).slice(-1));
    return rates.length ? sum(rates) : undefined;
  },
}, {
  title: "Replica lag", view: "database", format: span, missing: "not measured",
  measure() {
    const lag = Math.max(...databases().map((db) => db.lag));
    return lag >= 0 ? lag : undefined;
  },
}, {
  title: "Queue depth", view: "jobs", format: jobCount, missing: "no data yet",
  measure() {
    const backlog = statsOf("jobs")[0]?.stats.backlog; // every node counts the whole cluster's
    return backlog ? sum(Object.values(backlog)) : undefined;
  },
}];

/** Records the values of the charts. It follows recordCards. */
export function recordCharts() {
  for (const { title, measure } of charts) {
    const value = measure();
    if (value !== undefined) record(title, value, Date.parse(status.at));
  }
}

/** @param {typeof charts[number]} chart */
function chartPanel({ title, view, format, missing, measure }) {
  const now = measure();
  const values = valuesOf(title);
  const noReplica = view === "database" && databases().every((db) => db.role === "master");
  return el("figure", { class: "panel", "data-key": title },
    el("figcaption", {}, el("a", { href: `#${view}` }, title),
      now === undefined ? el("span", {}, noReplica ? "no replicas" : missing) : el("strong", {}, format(now))),
    plot("chart", values, 0),
    el("small", {}, values.length > 0 && `peak ${format(Math.max(...values))}`));
}

/**
 * Lists the problems of some nodes, the red ones first.
 * @param {import("./status.js").Member[]} nodes
 */
const problemsIn = (nodes) => nodes.flatMap((node) => problemsOf(node).map((p) => {
  const name = nodeName(node.id);
  return { ...p, text: p.text.startsWith(`${name} `) ? p.text : `${name}: ${p.text}` };
})).sort((a, b) => Number(b.level === "red") - Number(a.level === "red"));

function renderProblems() {
  const symptoms = problemsIn(status.nodes.filter((node) => node.outage));
  const problems = problemsIn(status.nodes.filter((node) => !node.outage));
  const outage = symptoms.length === 0 ? [] : [
    problem(status.verdict),
    el("details", { "data-key": "symptoms" },
      el("summary", {}, `Problems that probably follow from it: ${symptoms.length}`), ...symptoms.map(problem)),
  ];
  morph($("problems"), [...outage, problems.length > 1 && el("h4", {}, `${problems.length} problems`), ...problems.map(problem)]);
  $("problems").hidden = symptoms.length + problems.length === 0;
}

export function renderOverview() {
  renderTopology();
  renderProblems();
  morph($("charts"), charts.filter(({ view }) => statsOf(view).length).map(chartPanel));
  const cards = status.allow_actions && status.nodes.find((n) => n.self)?.cards || [];
  morph($("shortcuts"), cards.flatMap(({ name, actions = [] }) =>
    actions.filter((action) => action.every && !action.ask)
      .map((action) => el("span", { class: "dim" }, `${name}: `, actionButton(name, action)))));
}
