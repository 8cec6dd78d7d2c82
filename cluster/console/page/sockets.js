// The Sockets view: the load of each node, the topics, the users and the outbox. The addresses
// #sockets?topic=NAME and #sockets?user=NAME show one topic or user.
import { $, button, el, morph, onClick } from "./dom.js";
import { badge, count, definitions, rate, span } from "./format.js";
import { List, loadAll } from "./list.js";
import { ratesOf } from "./spark.js";
import { nodeName, status, statsOf } from "./status.js";
import {
  address, boundButton, cardChoice, cardsWith, choiceLinks, chosenCard, panel, parameters, reportsWith, table,
  tiles, time, total,
} from "./widgets.js";

const hubs = () => cardsWith("sockets", "conns");
const outboxes = () => cardsWith("outbox", "backlog");
const hub = () => chosenCard(hubs());
const outbox = () => outboxes().find((name) => name === hub().replace("sockets", "outbox"));
const order = () => (parameters().get("order") === "rate" ? "rate" : "subscribers");
const topic = () => parameters().get("topic") ?? undefined;
const user = () => parameters().get("user") ?? undefined;

/** @param {string} card @returns {string | undefined} a node that has the card, preferably this one */
const nodeWith = (card) => statsOf(card)[0]?.node.id;

const topics = new List("topics", () => ({ card: hub(), list: `topics by ${order()}`, limit: "10" }), render);
const users = new List("users", () => ({ card: hub(), list: "users", limit: "10" }), render);
const connections = new List("connections", () => ({ card: hub(), list: "connections", of: user() }), render);
const subscribers = new List("subscribers", () => ({ card: hub(), list: "subscribers", of: topic() }), render);
const position = new List("position", () => ({ card: hub(), list: "position", of: topic() }), render);
const messages = new List("messages", () => ({ card: hub(), list: "messages", of: topic() }), render, "POST");
const backlog = new List("backlog", () => ({ card: outbox() ?? "", list: "backlog", limit: "10" }), render);
let showsMessages = false;

/** @param {Record<string, string>} given */
const here = (given) => address("sockets", { card: parameters().get("card") ?? undefined, ...given });

/** @param {string} name */
const topicLink = (name) => el("a", { href: here({ topic: name }) }, name);

/** @param {string} name */
const userLink = (name) => el("a", { href: here({ user: name }) }, name || el("i", {}, "anonymous"));

/**
 * @param {string} node
 * @param {string} metric
 */
const rateOn = (node, metric) => ratesOf(`${node}|${hub()}|${metric}`).at(-1) ?? 0;

/** @param {string} metric */
const totalRate = (metric) => rate(statsOf(hub()).reduce((sum, { node }) => sum + rateOn(node.id, metric), 0));

/**
 * @param {Record<string, any>} row
 * @param {string} name
 * @returns {number}
 */
const sumOf = (row, name) => Object.values(row).reduce((sum, value) => sum + value[name], 0);

/** @param {number} n the outbox stops counting at 100,000 */
const rowCount = (n) => count(n) + (n >= 100_000 ? "+" : "");

function nodesPanel() {
  const reports = reportsWith(hub(), "conns").sort((a, b) => nodeName(a.node.id).localeCompare(nodeName(b.node.id)));
  const max = Math.max(1, total(hub(), "conns"));
  return panel("Connections per node", [], table([
    ["node", ({ node }) => [nodeName(node.id), node.draining && " ", node.draining && badge("draining")]],
    ["connections", ({ stats }) => [el("meter", { value: stats.conns, max, "aria-hidden": "true" }), count(stats.conns)]],
    ["users", ({ stats }) => count(stats.users ?? 0)],
    ["topics", ({ stats }) => count(stats.topics ?? 0)],
    ["delivered", ({ node }) => rate(rateOn(node.id, "delivered"))],
    ["closed as too slow", ({ stats }) => count(stats.behind ?? 0)],
    ["refused", ({ stats }) => count(stats.refused ?? 0)],
  ], reports));
}

/**
 * Offers the name in a search field as a link, since a list has only the names that are in use.
 * @param {List} list
 * @param {(name: string) => Node} link
 */
const exactLink = (list, link) => list.find !== "" && el("p", { class: "dim" }, "Open ", link(list.find));

function topicsPanel() {
  const orders = choiceLinks(["subscribers", "rate"].map((by) => [`by ${by}`, here({ order: by }), by === order()]));
  return panel("Busiest topics", [el("span", { class: "choices" }, ...orders), topics.searchField()],
    topics.view("No topic with subscribers was found.", () => table([
      ["topic", (row) => topicLink(Object.values(row)[0].topic), "wrap"],
      ["subscribers", (row) => count(sumOf(row, "subscribers"))],
      ["messages", (row) => rate(Math.max(...Object.values(row).map((t) => t.rate)))],
    ], topics.page?.rows ?? [])),
    exactLink(topics, topicLink));
}

const usersPanel = () => panel("Users", [users.searchField()],
  users.view("No connected user was found.", () => table([
    ["user", (row) => userLink(Object.values(row)[0].user), "wrap"],
    ["connections", (row) => count(sumOf(row, "connections"))],
    ["nodes", (row) => Object.keys(row).map(nodeName).sort().join(", "), "wrap"],
  ], users.page?.rows ?? [])),
  exactLink(users, userLink));

/** @param {any} stats */
const outboxPanel = (stats) => panel("Outbox backlog", [],
  stats.backlog > 0 && el("p", {}, `Waiting: ${rowCount(stats.backlog)}, the oldest for ${span(stats.oldest_seconds)}.`),
  stats.set_aside > 0 && el("p", {}, `Set aside because they cannot be published: ${rowCount(stats.set_aside)}.`),
  backlog.view("No message is waiting.", () => table([
    ["row", (row) => String(row.id)], ["topic", (row) => topicLink(row.topic), "wrap"],
    ["waiting for", (row) => span(row.age_seconds)],
  ], (backlog.page?.rows ?? []).map((row) => Object.values(row)[0]))));

function summary() {
  const waiting = reportsWith(outbox() ?? "", "backlog")[0]?.stats;
  return [
    tiles([
      ["Connections", count(total(hub(), "conns"))], ["Published", totalRate("published")],
      ["Delivered", totalRate("delivered")], !!waiting && ["Outbox backlog", rowCount(waiting.backlog)],
    ]),
    nodesPanel(), el("div", { class: "columns", "data-key": "lists" }, topicsPanel(), usersPanel()),
    waiting && outboxPanel(waiting),
  ];
}

/** @param {any} conn */
const topicsOf = ({ topics: names, subscriptions }) => [
  ...(names ?? []).flatMap((/** @type {string} */ name, /** @type {number} */ i) => [i > 0 && ", ", topicLink(name)]),
  subscriptions > names?.length && ` and ${count(subscriptions - names.length)} more`,
];

/** @param {any} conn */
const disconnectButton = ({ id, user: name, node, in_process: inProcess }) => !inProcess &&
  boundButton("Disconnect", id, `Close this connection of ${name ? `“${name}”` : "an anonymous user"}? Its client will not reconnect by itself.`,
    { card: hub(), action: "disconnect", arg: id, node });

/** @param {List} list */
const connectionTable = (list) => table([
  list === subscribers && ["user", (c) => c.in_process && !c.user ? "–" : userLink(c.user), "wrap"],
  ["connection", (c) => c.in_process ? "in the server" : el("code", { title: c.id }, `…${c.id.slice(-8)}`)],
  ["node", (c) => nodeName(c.node)],
  ["connected", (c) => time(c.since)],
  list === subscribers ? ["state", (c) => c.state && badge(c.state, c.state === "live" ? "" : "bad")] : ["topics", topicsOf, "wrap"],
  ["unsent", (c) => `${count(c.queued_bytes)} B`],
  status.allow_actions && ["", disconnectButton, "buttons"],
], list.values, (c) => c.id);

/** @param {string} name */
function userPanels(name) {
  const question = `Close all connections of “${name}” on every node? The clients will not reconnect by themselves, but the user can connect again.`;
  const all = name !== "" && boundButton("Disconnect all", `of ${name}`, question,
    { card: hub(), action: "disconnect user", arg: name, node: nodeWith(hub()) }, { relayed: true });
  return [panel(name ? `Connections of ${name}` : "Anonymous connections", [all],
    connections.view("There is no connection.", () => connectionTable(connections)))];
}

/** @param {string} name */
function topicPanels(name) {
  const [at] = position.values;
  const content = () => table([
    ["offset", (m) => count(m.offset)], ["ID", (m) => m.id, "wrap"], ["size", (m) => `${count(m.bytes)} B`],
    ["content", (m) => el("pre", {}, m.binary ? `hex ${m.data}` : m.data), "wrap"],
  ], (messages.page?.rows ?? []).map((row) => Object.values(row)[0]));
  return [
    panel(`Topic ${name}`, [], ...at ? [] : position.problems(), definitions([
      ["subscribers", !!subscribers.page && count(subscribers.page.total ?? 0)],
      ["position", at && `offset ${count(at.offset)} in epoch ${at.epoch}`],
      ["ordered by", at?.leader && nodeName(at.leader)],
    ])),
    panel("Subscribers", [], subscribers.view("The topic has no subscriber.", () => connectionTable(subscribers))),
    status.protect_data ? panel("Retained messages", [], el("p", { class: "dim" }, "This console does not show messages.")) :
    panel("Retained messages", [status.allow_actions && button(showsMessages ? "Refresh" : "Show messages", { id: "show-messages" })],
      showsMessages ? messages.view("No message is retained.", content) : el("p", { class: "dim" }, status.allow_actions
        ? "Messages are users' content, so reading them is logged." : "Reading messages needs the right to run actions.")),
  ];
}

function render() {
  if (hubs().length === 0) return;
  const [name, who] = [topic(), user()];
  const details = name !== undefined ? topicPanels(name) : who !== undefined && userPanels(who);
  morph($("sockets-view"), details ? [el("div", {}, el("a", { href: here({}) }, "← All sockets")), ...details]
    : [cardChoice("sockets", hubs()), ...summary()]);
}

onClick("#show-messages", () => {
  showsMessages = true;
  messages.reset();
  messages.load();
});

/** @type {import("./views.js").Section} */
export const sockets = {
  available: () => hubs().length > 0,
  presents: (card) => ([...hubs(), ...outboxes()].includes(card) ? ["disconnect", "disconnect user"] : undefined),
  open() {
    for (const list of [topics, users, connections, subscribers, position, messages, backlog]) list.reset();
    showsMessages = false;
  },
  render,
  poll: () => loadAll(topic() !== undefined ? [position, subscribers]
    : user() !== undefined ? [connections] : [topics, users, !!outbox() && backlog]),
  interval: 2500,
  maxInterval: 8000,
};
