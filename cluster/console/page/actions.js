// Confirming and running actions, and reporting their results.
import { $, button, el, field, onClick } from "./dom.js";
import { clock } from "./format.js";
import { request } from "./session.js";
import { drainCard, isDown, leaderID, nodeName, status } from "./status.js";

/**
 * Asks for confirmation.
 * @param {string} question
 * @param {object} [options]
 * @param {string} [options.ask] the prompt for an argument
 * @param {string} [options.node] offers a choice of nodes, with this one selected
 * @param {string} [options.verb] the label of the confirming button
 * @returns {Promise<{arg: string, node: string} | null>} null if the user declines
 */
export async function confirm(question, { ask = "", node = "", verb = "Run" } = {}) {
  $("question").textContent = question;
  $("ask").hidden = !ask;
  $("ask-text").textContent = ask;
  $("yes").textContent = verb;
  field("arg").value = "";
  $("choose").hidden = !node;
  $("target").replaceChildren(...status.nodes.filter((n) => !n.error && !isDown(n)).map((n) =>
    el("option", { value: n.id, selected: n.id === node }, nodeName(n.id))));
  const dialog = /** @type {HTMLDialogElement} */ ($("confirm"));
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((done) => dialog.addEventListener("close", done, { once: true }));
  if (dialog.returnValue !== "yes") return null;
  return { arg: field("arg").value, node: node && field("target").value };
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Posts a change, and returns the decoded response.
 * @param {string} route
 * @param {object} body
 * @returns {Promise<any>}
 */
export async function postChange(route, body) {
  try {
    return await (await request(route, "POST", body)).json();
  } catch (error) {
    if (error instanceof Error && Number(error.cause) < 502) throw error;
    const text = "outcome unknown: no response arrived, so check the state before you repeat this";
    throw new Error(text, { cause: error }); // the connection or a proxy has failed
  }
}

/**
 * Runs an operation and shows its progress, and then its result with the time.
 * @param {string} name
 * @param {() => Promise<string>} operation resolves to the result
 * @param {Node} [link] follows the result of an operation that succeeds
 */
export async function run(name, operation, link) {
  const report = (/** @type {string} */ text, kind = "") => {
    $("meta").textContent = `${clock(new Date().toISOString())} ${text}`;
    $("meta").className = kind;
  };
  report(`${name} …`);
  try {
    report(`${name}: ${await operation()}`);
    if (link) $("meta").append(". ", link);
  } catch (error) {
    report(`${name}: ${messageOf(error)}`, "failed");
  }
}

/**
 * Posts to a route that responds with a result for each node.
 * @param {string} name
 * @param {string} route
 * @param {object} body
 * @param {object} [options]
 * @param {boolean} [options.relayed] one node passes it to the others, and has the only result
 * @param {Node} [options.link] follows the result if all nodes succeed
 */
export const runOnNodes = (name, route, body, { relayed, link } = {}) => run(name, async () => {
  /** @type {{results: Record<string, string>}} */
  const { results } = await postChange(route, body);
  document.dispatchEvent(new Event("acted"));
  if (relayed) {
    for (const node of status.nodes.filter(isDown)) results[node.id] ??= `not reached: ${node.state}; it does this if it returns`;
  }

  const ids = Object.keys(results);
  const reached = ids.filter((id) => !results[id]).map(nodeName).sort();
  const failures = ids.filter((id) => results[id]).map((id) => `${nodeName(id)}: ${results[id]}`).sort();
  const done = ids.length === 1 ? "done" : `done on ${relayed ? "the other nodes" : reached.join(", ")}`;
  if (failures.length) throw new Error([...failures, ...reached.length ? [done] : []].join("; "));
  return done;
}, link);

/**
 * @param {string} card
 * @param {import("./status.js").Action} action
 */
export const actionButton = (card, action) => button(action.name + (action.every ? " on every node" : ""),
  { "data-card": card, "data-action": JSON.stringify(action) });

onClick("button[data-card]", async ({ dataset: { card, action = "" } }) => {
  const { name, every, ask } = JSON.parse(action);
  const self = status.nodes.find((n) => n.self)?.id;
  const choose = !every && card !== "jobs" && status.nodes.length > 1; // job actions change the database
  const node = choose ? card === "leader" && leaderID() || self : "";
  const choice = await confirm(`${card}: ${name}${every ? " on every node" : ""}?`, { ask, node });
  if (choice) await runOnNodes(name, "action", { card, action: name, ...choice });
});

onClick("button[data-drain]", async ({ dataset: { drain: node = "" } }) => {
  const question = `Drain ${nodeName(node)}? It stays unready until you restart its process.`;
  if (await confirm(question, { verb: "Drain" })) await runOnNodes("drain", "action", { card: drainCard, action: "drain", node });
});

onClick("button[data-forget]", async ({ dataset: { forget: node = "" } }) => {
  const question = `Forget ${nodeName(node)}? Do this only if it has stopped and will not be restarted.`;
  if (await confirm(question)) await runOnNodes("forget", "forget", { node });
});

onClick("#bundle", () => run("bundle", async () => {
  $("bundle").toggleAttribute("disabled", true);
  try {
    const response = await request("bundle", "POST", {});
    const href = URL.createObjectURL(await response.blob());
    const download = /filename="(.+)"/.exec(response.headers.get("Content-Disposition") ?? "")?.[1];
    el("a", { href, download: download ?? "bundle.zip" }).click();
    setTimeout(() => URL.revokeObjectURL(href), 10_000);
    const missing = response.headers.get("X-Console-Missing");
    if (missing) throw new Error(`saved without ${decodeURIComponent(missing)}; its missing.txt says why`);
    return "done";
  } finally {
    $("bundle").toggleAttribute("disabled", false);
  }
}));

onClick("button[data-close]", (b) => b.closest("dialog")?.close());
onClick("#meta", (message) => message.replaceChildren());
