// The settings of all nodes, compared.
import { $, el, field, morph } from "./dom.js";
import { editButton, onEdited, renderEdits, setForm } from "./editor.js";
import { lamp, problem, tableHead } from "./format.js";
import { request } from "./session.js";
import { nodeName } from "./status.js";

/**
 * @typedef {{Name: string, Value: string, Source: string, Env: string, Local: boolean, Live: boolean,
 *   Pending: boolean, Secret: boolean}} Setting
 */

/** @type {Record<string, {error?: string, value?: Setting[]}>} */
let nodes = {};

export async function loadSettings() {
  const response = await (await request("settings.json")).json();
  nodes = response.nodes;
  setForm(response.edit);
  render();
}

/**
 * Returns the row of a setting, or null if the filters exclude it.
 * @param {(Setting & {node: string})[]} reports one from each node that has the setting
 */
function row(reports) {
  const [{ Name: name, Local: local, Live: live }] = reports;
  const values = [...new Set(reports.map((r) => r.Value))];
  const responded = Object.values(nodes).filter((n) => n.value).length;
  const differs = !local && (values.length > 1 || reports.length < responded);
  const isDefault = reports.every((r) => r.Source === "default");
  const search = field("settings-find").value.toLowerCase();
  if (![name, ...values].some((text) => text.toLowerCase().includes(search))) return null;
  if (field("settings-differing").checked && !differs) return null;
  if (field("settings-set").checked && !search && !differs && isDefault) return null;
  const names = (/** @type {typeof reports} */ some) => some.map((r) => r.node).join(", ");
  const value = values.length === 1 ? values[0]
    : values.map((v) => `${names(reports.filter((r) => r.Value === v))}: ${v}`).join("; ");
  const sources = new Set(reports.map((r) => r.Source + (r.Source === "environment" ? ` (${r.Env})` : "")));
  const pending = names(reports.filter((r) => r.Pending));
  const notes = [local && "per node", differs && "differs", pending && `needs a restart of ${pending}`];
  return el("tr", { class: differs && "differs", "data-key": name },
    el("th", { scope: "row" }, differs && lamp("red"), " ", name),
    el("td", { class: value.length > 40 && "long" }, value), el("td", {}, [...sources].join(", ")),
    el("td", {}, live ? "at once" : "at a restart"), el("td", {}, notes.filter(Boolean).join("; ")),
    editButton(reports));
}

function render() {
  /** @type {Map<string, (Setting & {node: string})[]>} */
  const byName = new Map();
  const failures = [];
  for (const [id, { error, value = [] }] of Object.entries(nodes)) {
    if (error) failures.push(problem({ level: "amber", text: `${nodeName(id)}: ${error}` }));
    for (const s of value) byName.set(s.Name, [...byName.get(s.Name) ?? [], { ...s, node: nodeName(id) }]);
  }
  const rows = [...byName.values()].map(row).filter(Boolean);
  const head = tableHead(["setting", "value", "source", "a change applies", "", ""]);
  renderEdits();
  morph($("settings"), [...failures, rows.length === 0 ? el("p", {}, "No setting matches.")
    : el("table", { class: "settings" }, head, el("tbody", {}, ...rows))]);
}

onEdited(loadSettings);
for (const id of ["settings-find", "settings-differing", "settings-set"]) $(id).addEventListener("input", render);
