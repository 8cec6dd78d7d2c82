// The dialog with the details of one job.
import { messageOf } from "./actions.js";
import { $, el, onClick } from "./dom.js";
import { ago, definitions, problem } from "./format.js";
import { readList } from "./list.js";
import { request } from "./session.js";
import { nodeName } from "./status.js";

/**
 * @typedef {object} Job
 * @property {number} id
 * @property {string} kind
 * @property {string} queue
 * @property {string} state
 * @property {number} priority
 * @property {number} attempt
 * @property {number} max_attempts
 * @property {string} args
 * @property {string} [node]
 * @property {string} [schedule]
 * @property {string} [unique_key]
 * @property {string} [limit_key]
 * @property {string} [order_key]
 * @property {number[]} [after]
 * @property {Record<string, string>} [metadata]
 * @property {number} [progress]
 * @property {string} [note]
 * @property {string} [error]
 * @property {string} [output]
 * @property {string} [position]
 * @property {{attempt: number, at: string, node?: string, error: string}[]} [errors]
 * @property {string} [created]
 * @property {string} [run_at]
 * @property {string} [started]
 * @property {string} [finished]
 */

/** @param {Job} job its max_attempts is 0 if the worker sets the limit */
export const attempts = (job) => job.attempt + (job.max_attempts ? ` of ${job.max_attempts}` : "");

/** @param {string | undefined} iso */
const time = (iso) => iso && `${new Date(iso).toLocaleString("sv")} (${ago(iso)})`;

/**
 * @param {string} title
 * @param {string | undefined} text
 */
const block = (title, text) => (text ? [el("h4", {}, title), el("pre", { tabindex: 0 }, text)] : []);

/** @type {(job: Job) => void} */
let onShown = () => {};

/** @param {(job: Job) => void} handle called when the dialog has loaded a job */
export function onJobShown(handle) {
  onShown = handle;
}

/**
 * @param {Job} job
 * @param {number} [batch] the batch that it is a member of
 */
function details(job, batch) {
  const errors = [...job.errors ?? []].reverse();
  return [
    definitions([
      ["kind", job.kind], ["state", job.state], ["queue", job.queue], ["priority", String(job.priority)],
      ["attempts", attempts(job)], ["node", job.node && nodeName(job.node)],
      ["progress", !!job.progress && `${job.progress}%`], ["note", job.note], ["schedule", job.schedule],
      ["unique key", job.unique_key], ["limit key", job.limit_key], ["order key", job.order_key],
      ["batch", !!batch && String(batch)], ["depends on", job.after?.join(", ")],
      ["created", time(job.created)], ["due", time(job.run_at)],
      ["started", time(job.started)], ["finished", time(job.finished)],
    ]),
    ...block("Arguments", job.args),
    ...block("Error", errors[0]?.error === job.error ? "" : job.error),
    ...errors.flatMap((e) =>
      block(`Error of attempt ${e.attempt}, ${ago(e.at)}${e.node ? ` on ${nodeName(e.node)}` : ""}`, e.error)),
    ...block("Output", job.output),
    ...block("Checkpoint", job.position),
    ...block("Metadata", Object.entries(job.metadata ?? {}).map((entry) => entry.join(": ")).join("\n")),
  ];
}

onClick("button[data-job]", async ({ dataset: { job: id } }) => {
  const body = el("div", {}, "Loading …"); // a late response for another job fills a detached element
  $("job-title").textContent = `Job ${id}`;
  $("job-details").replaceChildren(body);
  $("job-actions").replaceChildren();
  /** @type {HTMLDialogElement} */ ($("job")).showModal();
  try {
    const batch = readList({ card: "jobs", list: "batch", of: id })
      .then(({ rows }) => Object.values(rows[0])[0]).catch(() => 0); // the other details are still shown
    const job = await (await request(`job.json?id=${id}`)).json();
    body.replaceChildren(...details(job, await batch));
    if (body.isConnected) onShown(job);
  } catch (error) {
    body.replaceChildren(problem({ level: "red", text: messageOf(error) }));
  }
});
