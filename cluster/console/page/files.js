// The Files view: which store each node uses, whether all of them share it, and its errors.
import { $, el, morph } from "./dom.js";
import { badge, count, lamp } from "./format.js";
import { List, loadAll } from "./list.js";
import { nodeName, status, statsOf } from "./status.js";
import { cardChoice, cardsWith, chosenCard, panel, reportsWith, table, time } from "./widgets.js";

/** A program may give the card of its proof the statistics of the store. */
const proofs = () => [...new Set([...cardsWith("files", "store_id"), ...cardsWith("files", "puts")])];
const stores = () => cardsWith("storage", "puts");

/** A proof shows its store, so that store needs no entry of its own. */
const cards = () => [...proofs(), ...stores().slice(proofs().length)];
const card = () => chosenCard(cards());
const hasProof = () => proofs().includes(card());

const sharing = new List("sharing", () => ({ card: card(), list: "sharing" }), render);
const locations = new List("locations", () => ({ card: card(), list: "store" }), render);
const peers = new List("probes", () => ({ card: card(), list: "peers" }), render);
const errors = new List("errors", () => ({ card: card(), list: "errors" }), render);

/** Returns the nodes that have the chosen card, each with the figures of its proof or its store. */
const nodes = () => !hasProof() ? reportsWith(card(), "puts") : statsOf(card())
  .map(({ node, stats }) => ({ node, stats: "store_id" in stats ? stats : sharing.page?.rows[0]?.[node.id] }))
  .filter(({ stats }) => stats);

/** @returns {[level: string, title: string, explanation: string]} */
function verdict() {
  const reports = nodes().map(({ stats }) => stats);
  if (!hasProof()) return ["", "Sharing is not tested", "Add a filestore.Proof to the parts to test that all nodes see the same files."];
  if (reports.length === 0) return ["", "Sharing is not known", "No node has reported the result of its proof yet."];
  if (reports.some((s) => s.wrong > 0) || new Set(reports.map((s) => s.store_id).filter(Boolean)).size > 1) {
    return ["red", "The nodes do not share one store", "A file that one node writes is missing or outdated on another."];
  }
  if (reports.some((s) => s.storage_failing)) return ["amber", "The storage is failing", "Sharing cannot be tested until it works again."];
  // A member that has no proof, or does not respond, may use another store.
  const untested = status.nodes.some((node) => node.state === "alive" && node.error) ||
    reports.some((s) => s.members >= reports.length);
  if (untested || reports.some((s) => !s.ready || s.shared < s.members)) {
    return ["amber", "Sharing is not confirmed for every node", "A node has not read the probe file of another yet."];
  }
  if (reports.length === 1) return ["green", "One node uses this store", "Sharing is tested when another node joins."];
  // Nodes with the default store of package ha exchange no probes.
  const probed = reports.every((s) => s.shared === reports.length - 1);
  return ["green", `All ${reports.length} nodes share one store`,
    probed ? "Each node has read a file that every other node wrote." : "The nodes report the same store ID."];
}

/** @param {number} bytes */
const mib = (bytes) => `${count(Math.round(bytes / 2 ** 20 * 10) / 10)} MiB`;

function storePanel() {
  const [level, title, explanation] = verdict();
  const rows = nodes().sort((a, b) => nodeName(a.node.id).localeCompare(nodeName(b.node.id)))
    .map(({ node, stats }) => ({ id: node.id, stats, store: locations.page?.rows[0]?.[node.id] }));
  const section = panel(title, [], el("p", { class: "dim" }, explanation), ...locations.problems(), table([
    ["node", ({ id }) => nodeName(id)],
    ["store", ({ store }) => [store?.location ?? "–", store?.read_only && " ", store?.read_only && badge("read only")], "wrap"],
    hasProof() && ["store ID", ({ stats }) => el("code", { title: stats.store_id }, stats.store_id.slice(0, 8) || "unknown")],
    rows.some(({ stats }) => stats.members > 0) && ["shared with", ({ stats }) => `${stats.shared} of ${stats.members} peers`],
    rows.some(({ store }) => store?.stored_bytes || store?.unused_bytes) &&
      ["size", ({ store }) => store?.stored_bytes === undefined ? "–" : `${mib(store.stored_bytes)}, and ${mib(store.unused_bytes)} unused`],
    ["failed calls", ({ store }) => store ? count(store.failures) : "–"],
  ], rows));
  if (level) section.querySelector("h3")?.prepend(lamp(level));
  return section;
}

/** Lists the probes only while some have not passed. */
const showsProbes = () => ["amber", "red"].includes(verdict()[0]);

function render() {
  if (cards().length === 0) return;
  morph($("files-view"), [
    cardChoice("files", cards()), storePanel(),
    showsProbes() && panel("Probes", [], peers.view("There is no peer to probe.", () => table([
      ["writer and reader", (p) => `${nodeName(p.node)} → ${nodeName(p.peer)}`],
      ["result", (p) => badge(p.result, p.result === "not shared" ? "bad" : "")],
      ["probed", (p) => time(p.probed)], ["error", (p) => p.error, "wrap"],
    ], peers.values))),
    panel("Recent errors", [], errors.view("No call has failed since the nodes started.", () => table([
      ["when", (e) => time(e.at)], ["node", (e) => nodeName(e.node)], ["call", (e) => e.operation],
      ["key", (e) => e.key, "wrap"], ["error", (e) => e.error, "wrap"],
    ], errors.values))),
  ]);
}

/** @type {import("./views.js").Section} */
export const files = {
  available: () => cards().length > 0,
  presents: (name) => ([...proofs(), ...stores()].includes(name) ? [] : undefined),
  open() {
    for (const list of [sharing, locations, peers, errors]) list.reset();
  },
  render,
  poll: () => loadAll([hasProof() && sharing, locations, errors, showsProbes() && peers]),
  interval: 3000,
  maxInterval: 8000,
};
