// The settings editor. It collects changes, previews them and saves them on all nodes.
import { messageOf, run } from "./actions.js";
import { $, button, el, field, morph, onClick } from "./dom.js";
import { problem, span } from "./format.js";
import { request } from "./session.js";
import { table } from "./widgets.js";

/** @typedef {import("./settings.js").Setting & {node: string}} Report */
/** @typedef {{name: string, old: string, new: string, restart: boolean}} Change */
/** @typedef {{version: string, read_only: boolean, kinds: Record<string, string>}} Form */

/** @type {Form | undefined} */
let form;

/** @type {Map<string, Report[]>} the settings that have a button, as each node reports them */
const editable = new Map();

/** @type {Map<string, string>} the unsaved values, as JSON text */
const drafts = new Map();

let version = ""; // of the values that the first draft started from
let editing = { name: "", kind: "" };

/** @type {Change[]} */
let previewed = [];

/** @type {() => Promise<void>} */
let reload = async () => {};

/** @param {Form | undefined} next */
export function setForm(next) {
  form = next;
}

/** @param {() => Promise<void>} load reads and shows the settings again */
export function onEdited(load) {
  reload = load;
}

/** @param {string} id */
const dialog = (id) => /** @type {HTMLDialogElement} */ ($(id));

/**
 * Returns the table cell with the button of a setting.
 * @param {Report[]} reports
 */
export function editButton(reports) {
  const name = reports[0].Name;
  if (!form || form.read_only || !Object.hasOwn(form.kinds, name) || reports.every((r) => r.Source === "environment")) {
    return el("td");
  }
  editable.set(name, reports);
  const draft = drafts.has(name);
  return el("td", {}, button(draft ? "Edited" : "Edit", { "data-edit": name, "aria-label": `Edit ${name}`, class: draft && "primary" }));
}

/** Shows the unsaved changes, or why there can be none. */
export function renderEdits() {
  morph($("edits"), drafts.size > 0 ? [
    el("b", {}, `Not saved: ${[...drafts.keys()].join(", ")}`),
    button("Preview", { id: "preview-settings", class: "primary" }), button("Discard", { id: "discard-settings" }),
  ] : [form?.read_only && el("span", { class: "dim" }, "The configuration is read only. Change the file on every node, and reload.")]);
}

/** @type {Record<string, string>} */
const hints = {
  text: "Enter the text without quotes. Shift+Enter adds a line.",
  duration: "Enter a duration with a unit, such as 30s or 1h30m.",
  json: "Enter JSON, such as 42 or [\"a\", \"b\"]. Shift+Enter adds a line.",
  bool: "",
};

/**
 * Converts a value to the text of the field.
 * @param {string} kind
 * @param {string} json
 */
function toField(kind, json) {
  if (kind === "duration" && /^-?\d+$/.test(json)) return Number(json) % 1e6 ? `${json}ns` : `${Number(json) / 1e9}s`;
  try {
    return kind === "text" || kind === "duration" ? JSON.parse(json) ?? "" : json;
  } catch {
    return json;
  }
}

onClick("button[data-edit]", ({ dataset: { edit: name = "" } }) => {
  const { Value: value, Secret: secret } = editable.get(name)?.[0] ?? { Value: "", Secret: false };
  const kind = form?.kinds[name] ?? "json";
  const hidden = secret && /^\((no )?secret\)$/.test(value);
  if (drafts.size === 0) version = form?.version ?? "";
  editing = { name, kind };
  $("editor-title").textContent = name;
  $("editor-hint").textContent = hints[kind] + (hidden ? " The value replaces the secret, which is never shown."
    : secret ? " Leave (secret) in place to keep a secret." : "");
  $("editor-choice").hidden = kind !== "bool";
  $("editor-text").hidden = kind === "bool";
  $("editor-text").classList.toggle("secret", hidden);
  $("editor-text").setAttribute("rows", kind === "json" ? "5" : "2");
  field(kind === "bool" ? "editor-choice" : "editor-text").value = hidden ? "" : toField(kind, drafts.get(name) ?? value);
  dialog("editor").showModal();
});

$("editor-text").addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  /** @type {HTMLFormElement} */ ($("editor-form")).requestSubmit();
});

$("editor-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const { name, kind } = editing;
  const text = field(kind === "bool" ? "editor-choice" : "editor-text").value;
  drafts.set(name, kind === "text" || kind === "duration" ? JSON.stringify(text) : text);
  dialog("editor").close();
  renderEdits();
  reload().catch(() => {}); // the next poll marks the row
});

$("editor").addEventListener("close", () => {
  field("editor-text").value = ""; // it may be a secret
});

/**
 * @param {boolean} save
 * @returns {Promise<{changes: Change[], saved: boolean, warning?: string, missed?: object}>}
 */
async function submit(save) {
  const old = Object.fromEntries(save ? previewed.map((change) => [change.name, change.old]) : []);
  return (await request("settingschange", "POST", { version, values: Object.fromEntries(drafts), old, save })).json();
}

/**
 * @param {unknown} error
 * @param {boolean} [saving]
 */
async function showFailure(error, saving = false) {
  const code = error instanceof Error ? Number(error.cause) : NaN;
  if (saving && !(code < 500)) { // the connection or a proxy has failed, perhaps after the save
    const remedy = "go back and compare your changes with the current values";
    $("preview-body").replaceChildren(problem({ level: "amber", text: "No response arrived. The changes may have been saved.", remedy }));
    return;
  }
  const conflict = code === 409;
  const text = conflict ? "The settings were changed elsewhere while you edited them. Nothing was saved." : messageOf(error).trim();
  const remedy = conflict ? "go back, compare your changes with the current values, and preview again" : undefined;
  $("preview-body").replaceChildren(problem({ level: "red", text, remedy }));
  if (!conflict) return;
  await reload().catch(() => {}); // with the old version, the next attempt is a conflict again
  version = form?.version ?? "";
}

/**
 * @param {Change} change
 * @param {"old" | "new"} side
 */
function shownValue(change, side) {
  const value = change[side];
  if (side === "new" && value === change.old) return `${value}, replaced`;
  if (side === "new" && value === "(no secret)") return "(no secret): the secret is removed";
  const seconds = form?.kinds[change.name] === "duration" && Number(value) / 1e9;
  return seconds ? `${toField("duration", value)}${seconds >= 120 ? ` (${span(seconds)})` : ""}` : value;
}

/** @param {Change} change */
function effect({ name, restart }) {
  const overridden = (editable.get(name) ?? []).filter((r) => r.Source === "environment").map((r) => r.node);
  return (restart ? "at a restart" : "at once") +
    (overridden.length ? `; not on ${overridden.join(", ")}, whose environment sets it` : "");
}

onClick("#preview-settings", async () => {
  $("save-settings").toggleAttribute("disabled", true);
  $("preview-body").replaceChildren("Checking on every node …");
  dialog("preview").showModal();
  try {
    const { changes, warning } = await submit(false);
    previewed = changes;
    $("preview-body").replaceChildren(el("div", {},
      changes.length === 0 ? el("p", {}, "The responding node has these values already.") : table([
        ["setting", (c) => c.name, "wrap"], ["from", (c) => shownValue(c, "old"), "wrap"],
        ["to", (c) => shownValue(c, "new"), "wrap"], ["applies", effect, "wrap"],
      ], changes),
      warning && problem({ level: "amber", text: warning })));
    $("save-settings").toggleAttribute("disabled", changes.length === 0);
  } catch (error) {
    await showFailure(error);
  }
});

onClick("#save-settings", async () => {
  $("save-settings").toggleAttribute("disabled", true);
  try {
    const { warning, missed } = await submit(true);
    drafts.clear();
    dialog("preview").close();
    await run("settings", async () => {
      if (missed) throw new Error(`saved, but not on every node. ${warning}`);
      return `saved${warning ? `. ${warning}` : " on all live nodes"}`;
    });
  } catch (error) {
    await showFailure(error, true);
  }
  renderEdits();
  await reload().catch(() => {});
});

window.addEventListener("beforeunload", (event) => {
  if (drafts.size > 0 || dialog("editor").open) event.preventDefault(); // the browser asks the user
});

onClick("#discard-settings", () => {
  drafts.clear();
  renderEdits();
  reload().catch(() => {});
});
