// The recent log records of all nodes, and their log levels.
import { confirm, runOnNodes } from "./actions.js";
import { $, button, el, field, morph, onClick } from "./dom.js";
import { clock } from "./format.js";
import { request } from "./session.js";
import { isDown, nodeName, status } from "./status.js";

/** @typedef {{seq: number, at: string, level: string, message: string, attrs?: string[][]}} LogRecord */
/** @typedef {{level: string, until?: string, usual?: string, records?: LogRecord[]}} NodeLogs */

/** @type {Record<string, {error?: string, value?: NodeLogs}>} */
let nodes = {};

/** @param {string} id */
const isRunning = (id) => status.nodes.some((n) => n.id === id && !isDown(n));

export async function loadLogs() {
  const select = field("logs-node");
  const node = select.value;
  const query = new URLSearchParams({ limit: "300", level: field("logs-level").value, node });
  const found = node && !isRunning(node) ? { [node]: { error: "it is down, so its records cannot be read" } }
    : (await (await request(`logs.json?${query}`)).json()).nodes;
  if (select.value !== node) return; // the user has chosen another node meanwhile
  nodes = found;
  if (document.activeElement !== select) {
    const ids = new Set(status.nodes.map(({ id }) => id).filter((id) => id === node || isRunning(id)));
    if (node) ids.add(node); // the choice stays if its node is gone
    morph(select, [el("option", { value: "" }, "all"),
      ...[...ids].map((id) => el("option", { value: id }, nodeName(id) + (isRunning(id) ? "" : " (down)")))]);
    select.value = node;
  }
  render();
}

/** Explains an empty list. */
function emptyNote() {
  const responded = Object.values(nodes).some(({ value }) => value);
  return el("p", { class: "dim" }, responded ? "No record matches." : "No records were received.");
}

function render() {
  const search = field("logs-find").value.toLowerCase();
  const records = Object.entries(nodes)
    .flatMap(([id, { value }]) => (value?.records ?? []).map((r) => ({
      ...r, node: nodeName(id), key: `${id}:${r.seq}`, attrs: (r.attrs ?? []).map((a) => a.join("=")).join(" "),
    })))
    .filter((r) => `${r.node} ${r.level} ${r.message} ${r.attrs}`.toLowerCase().includes(search))
    .sort((a, b) => Date.parse(a.at) - Date.parse(b.at));
  morph($("logs"), records.length === 0 ? [emptyNote()] : records.slice(-500).map((r) => el("div",
    { class: r.level.replace(/[-+].*/, ""), "data-key": r.key },
    el("time", { datetime: r.at, title: r.at }, clock(r.at)), " ", el("span", { class: "node" }, r.node), " ",
    el("span", { class: "level" }, r.level), " ", r.message, " ", el("span", { class: "attrs" }, r.attrs))));
  if (field("logs-follow").checked) $("logs").scrollTop = $("logs").scrollHeight;
  morph($("levels"), [
    ...Object.entries(nodes).map(([id, { value, error }]) => el("span", { "data-key": id }, nodeName(id),
      value ? ` logs from ${value.level}` : `: ${error}`,
      value?.until && `, until ${clock(value.until)}, then ${value.usual}`)),
    status.allow_actions && button("log from DEBUG for 10 minutes", { "data-level": "DEBUG", "data-minutes": 10 }),
    status.allow_actions && button("log from INFO", { "data-level": "INFO", "data-minutes": 0 }),
  ]);
}

$("logs-find").addEventListener("input", render);
for (const id of ["logs-node", "logs-level"]) {
  $(id).addEventListener("change", () => loadLogs().catch(() => {})); // the next poll tries again
}

onClick("button[data-level]", async ({ textContent, dataset: { level, minutes } }) => {
  const node = field("logs-node").value;
  const name = `${textContent} on ${node ? nodeName(node) : "every node"}`;
  if (await confirm(`${name}?`)) await runOnNodes(name, "level", { node, level, minutes: Number(minutes) });
});
