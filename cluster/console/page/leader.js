// The Leader view: who leads, since when and why, the recent changes, and the held mutexes.
import { actionButton } from "./actions.js";
import { $, el, morph } from "./dom.js";
import { ago, clock, definitions, span } from "./format.js";
import { List, loadAll } from "./list.js";
import { nodeName, status } from "./status.js";
import { cardChoice, cardsWith, chosenCard, panel, reportsWith, table, time } from "./widgets.js";

const elections = () => cardsWith("leader", "terms_won");
const card = () => chosenCard(elections());

const changes = new List("changes", () => ({ card: card(), list: "changes" }), render);
const mutexes = new List("mutexes", () => ({ card: card(), list: "mutexes" }), render);

/** Longer forms of the reasons for which a node takes the lease. */
const reasons = new Map([
  ["the lease was free", "the lease was free: the previous leader released it, or there was none"],
  ["the lease was revoked", "the lease was revoked: the previous leader was found to be gone, or left work running"],
  ["the lease was silent", "the lease expired: the previous leader stopped renewing it"],
]);

/** @param {string} reason */
const explain = (reason) => reasons.get(reason) ?? reason;

function currentPanel() {
  const reports = reportsWith(card(), "terms_won").sort((a, b) => b.stats.state.term - a.stats.state.term);
  const seen = reports.find(({ stats }) => stats.state.leader_id && stats.state.term === reports[0].stats.state.term);
  const id = seen?.stats.state.leader_id;
  const own = reports.find(({ node, stats }) => node.id === id && stats.state.leader_id === id);
  const { state, name, pooler } = (own ?? seen ?? reports[0]).stats;
  const dissenting = reports.filter(({ stats }) => (stats.state.leader_id || undefined) !== id);
  const resign = own?.node.cards.find((c) => c.name === card())?.actions?.find((action) => action.name === "resign");
  return panel(id ? `${nodeName(id)} leads` : "No node leads", [status.allow_actions && resign && actionButton(card(), resign)],
    definitions([
      ["since", state.since && `${new Date(state.since).toLocaleString("sv")} (${ago(state.since)})`],
      ["why", id && !own ? "the leader does not respond to the console" : explain(state.reason)],
      ["work", own && (own.stats.unfenced ? "all leader work may run"
        : "only fenced work may run, until the previous leader has certainly stopped")],
      ["failover", pooler && "waits for the lease to expire, because of a transaction pooler"],
      ["election", name], ["term", state.term > 0 && String(state.term)],
      ["agreement", id && `${reports.length - dissenting.length} of ${reports.length} nodes see this leader`],
    ]),
    dissenting.length > 0 && table([
      ["node", ({ node }) => nodeName(node.id)],
      ["sees", ({ stats }) => stats.state.leader_id ? nodeName(stats.state.leader_id) : "no leader"],
      ["why", ({ stats }) => stats.state.reason, "wrap"],
    ], dissenting));
}

/** Returns the changes. A follower's report is needed only if the leader's own is missing. */
function distinctChanges() {
  const all = changes.values;
  const known = new Set(all.filter((c) => c.event === "took the lead").map((c) => `${c.node} ${c.term}`));
  return all.reverse().flatMap((c) => {
    if (!c.leader) return [c];
    const leadership = `${c.leader} ${c.term}`;
    if (known.has(leadership)) return [];
    known.add(leadership);
    return [{ ...c, node: c.leader, event: "was seen leading", reason: `reported by ${nodeName(c.node)}` }];
  }).reverse();
}

function render() {
  if (elections().length === 0) return;
  morph($("leader-view"), [
    cardChoice("leader", elections()), currentPanel(),
    panel("Recent changes", [], changes.view("No running node has seen a change.", () => table([
      ["change", (c) => `${nodeName(c.node)} ${c.event}`], ["when", (c) => [`${clock(c.at)}, `, time(c.at)]],
      ["why", (c) => explain(c.reason), "wrap"], ["term", (c) => String(c.term)],
    ], distinctChanges()))),
    panel("Held mutexes", [mutexes.searchField()], mutexes.view("No held mutex was found.", () => table([
      ["mutex", (m) => el("code", {}, m.name), "wrap"], ["owner", (m) => m.owner, "wrap"],
      ["taken", (m) => time(m.since)], ["free after a crash within", (m) => span(m.ttl_seconds)],
    ], (mutexes.page?.rows ?? []).map((row) => Object.values(row)[0])))),
  ]);
}

/** @type {import("./views.js").Section} */
export const leader = {
  available: () => elections().length > 0,
  presents: (name) => (elections().includes(name) ? ["resign"] : undefined),
  open() {
    changes.reset();
    mutexes.reset();
  },
  render,
  poll: () => loadAll([changes, mutexes]),
  interval: 2500,
  maxInterval: 8000,
};
