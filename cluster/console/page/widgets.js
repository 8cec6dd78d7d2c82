// The elements that the views of the parts share.
import { confirm, runOnNodes } from "./actions.js";
import { button, el, onClick } from "./dom.js";
import { ago } from "./format.js";
import { roleOf, status, statsOf } from "./status.js";

/** @typedef {import("./dom.js").Child} Child */
/**
 * @template T
 * @typedef {[title: string, cell: (row: T) => Child | Child[], kind?: "wrap" | "buttons"]} Column
 */

/** Returns the parameters of the address, as in #sockets?user=ada. */
export const parameters = () => new URLSearchParams(location.hash.split("?").slice(1).join("?"));

/**
 * @param {string} view
 * @param {Record<string, string | undefined>} given those that are undefined are left out
 */
export function address(view, given) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(given)) if (value !== undefined) query.set(name, value);
  return `#${view}${String(query) && `?${query}`}`;
}

/**
 * Returns the cards of a role that have a metric. It tells the library's parts from a program's
 * own cards of the same name.
 * @param {string} role
 * @param {string} metric
 */
export const cardsWith = (role, metric) => [...new Set(status.nodes.flatMap((node) => node.cards)
  .filter(({ name, stats }) => roleOf(name) === role && stats?.[metric] !== undefined).map(({ name }) => name))];

/**
 * Is like statsOf, but leaves out a node whose card of this name lacks a metric.
 * @param {string} card
 * @param {string} metric
 */
export const reportsWith = (card, metric) => statsOf(card).filter(({ stats }) => stats[metric] !== undefined);

/**
 * Returns the card that the address selects, or else the first.
 * @param {string[]} cards
 */
export const chosenCard = (cards) => cards.find((name) => name === parameters().get("card")) ?? cards[0];

/** @param {[label: string, href: string, current: boolean][]} links */
export const choiceLinks = (links) =>
  links.map(([label, href, current]) => el("a", { href, "aria-current": current && "true" }, label));

/**
 * Offers a choice of cards if there are several.
 * @param {string} view
 * @param {string[]} cards
 */
export const cardChoice = (view, cards) => cards.length > 1 && el("div", { class: "choices" },
  ...choiceLinks(cards.map((card) => [card, address(view, { card }), card === chosenCard(cards)])));

/**
 * Adds up a metric of a card over all nodes.
 * @param {string} card
 * @param {string} metric
 * @returns {number}
 */
export const total = (card, metric) => statsOf(card).reduce((sum, { stats }) => sum + (stats[metric] ?? 0), 0);

/**
 * @param {string} title
 * @param {Child[]} controls shown beside the title
 * @param {Child[]} content
 */
export const panel = (title, controls, ...content) => el("section", { class: "panel", "data-key": title, "aria-label": title },
  el("div", { class: "heading" }, el("h3", {}, title), ...controls), ...content);

/** @param {([label: string, value: string] | false)[]} figures */
export const tiles = (figures) => el("div", { class: "tiles", "data-key": "tiles" }, ...figures.map((figure) =>
  figure && el("div", { class: "panel" }, el("span", { class: "dim" }, figure[0]), el("strong", {}, figure[1]))));

/** @param {string | undefined} iso */
export const time = (iso) => el("time", { datetime: iso, title: iso && new Date(iso).toLocaleString("sv") }, ago(iso));

/**
 * Returns a table. On a narrow screen, a row of more than three cells becomes a block.
 * @template T
 * @param {(Column<T> | false | undefined)[]} wanted
 * @param {T[]} rows
 * @param {(row: T) => string} [key] keeps a row's buttons with it when the rows move
 */
export function table(wanted, rows, key) {
  const columns = wanted.filter((column) => !!column);
  return el("div", { class: "scroll", "data-key": "table" }, el("table", { class: columns.length > 3 ? "rows stacked" : "rows" },
    el("thead", {}, el("tr", {}, ...columns.map(([title]) => el("th", { scope: "col" }, title)))),
    el("tbody", {}, ...rows.map((row) => el("tr", { "data-key": key?.(row) },
      ...columns.map(([title, cell, kind]) => el("td", { class: kind, "data-label": title }, ...[cell(row)].flat())))))));
}

/**
 * Returns a button that runs a card's action with a given argument, after a confirmation.
 * @param {string} label
 * @param {string} subject names the argument, for screen readers
 * @param {string} question
 * @param {{card: string, action: string, arg: string, node?: string}} action
 * @param {{relayed?: boolean, jobs?: string}} [options] relayed is as for runOnNodes, and jobs is the
 *   address of the jobs that the action adds
 */
export const boundButton = (label, subject, question, action, options = {}) => status.allow_actions && button(label,
  { "aria-label": `${label} ${subject}`, "data-question": question, "data-request": JSON.stringify({ action, ...options }) });

onClick("button[data-request]", async ({ textContent, dataset: { question = "", request = "" } }) => {
  const { action, relayed, jobs } = JSON.parse(request);
  if (!await confirm(question, { verb: `Yes, ${textContent?.toLowerCase()}` })) return;
  await runOnNodes(action.action, "action", action, { relayed, link: jobs && el("a", { href: jobs }, "Show the job") });
});
