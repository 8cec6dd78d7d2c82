// The number of jobs in each state, for the filter of the job browser.
import { messageOf } from "./actions.js";
import { $, el, morph } from "./dom.js";
import { count } from "./format.js";
import { readList } from "./list.js";
import { request } from "./session.js";
import { address, choiceLinks, parameters } from "./widgets.js";

const commonStates = ["pending", "running", "retryable", "failed", "succeeded"];
const rareStates = ["discarded", "cancelled", "cancel requested", "warning", "skipped"];
const maxSteps = 250; // of 20,000 IDs each

/** @type {{states: Record<string, number>, complete: boolean} | null} */
let counts = null;
let failure = "";
let counted = ""; // the filter of counts
let nextCount = 0;
let run = 0;

/** Returns the conditions of the address that the counts follow. */
const conditions = () => Object.fromEntries([...parameters()]
  .filter(([name, value]) => value && ["kind", "queue", "schedule", "id", "batch"].includes(name)));

const isShown = () => !document.hidden && !$("jobs-view").hidden && !$("job-browser").hidden;

/** Makes the next poll count again. */
export function recount() {
  nextCount = 0;
}

/**
 * Counts one range of IDs.
 * @param {Record<string, string>} filter
 * @param {string} after
 * @returns {Promise<{found: Record<string, number>, next?: string}>}
 */
async function countStep(filter, after) {
  if (filter.id) { // the list "counts" has no filter for an ID
    const { jobs: [job] } = await (await request(`joblist.json?${new URLSearchParams(filter)}`)).json();
    return { found: job ? { [job.state]: 1 } : {} };
  }
  const of = JSON.stringify({ ...filter, batch: filter.batch ? Number(filter.batch) : undefined });
  const page = await readList({ card: "jobs", list: "counts", of, after });
  if (page.missing) throw new Error(Object.values(page.missing)[0]);
  return { found: Object.values(page.rows[0] ?? {})[0] ?? {}, next: page.next };
}

/** Counts in steps if that is due. A count that took long is repeated less often. */
export async function pollCounts() {
  const filter = conditions();
  const of = JSON.stringify(filter);
  if (of === counted && Date.now() < nextCount) return;
  if (of !== counted) counts = null;
  counted = of;
  nextCount = Infinity;
  const [number, began, showSteps] = [++run, Date.now(), !counts?.complete];
  /** @type {Record<string, number>} */
  const states = {};
  try {
    /** @type {string | undefined} */
    let after = "";
    for (let step = 0; after !== undefined && step < maxSteps; step++) {
      if (!isShown()) return recount();
      const { found, next } = await countStep(filter, after);
      if (number !== run) return;
      for (const [state, n] of Object.entries(found)) states[state] = (states[state] ?? 0) + n;
      after = next;
      if (showSteps || !after || step === maxSteps - 1) counts = { states, complete: !after };
      failure = "";
      renderCounts();
    }
  } catch (error) {
    if (number !== run) return;
    failure = messageOf(error);
  }
  if (nextCount === Infinity) nextCount = Date.now() + Math.max(4000, 20 * (Date.now() - began));
}

export function renderCounts() {
  const chosen = parameters().get("state") ?? "";
  const states = counts?.states ?? {};
  /** @type {(state: string, n: number) => [string, string, boolean]} */
  const link = (state, n) => [
    `${state || "all"} ${counts ? count(n) + (counts.complete ? "" : "+") : "…"}`,
    address("jobs", { ...conditions(), state: state || undefined }), state === chosen,
  ];
  const shown = [...commonStates, ...rareStates.filter((state) => states[state] > 0 || state === chosen)];
  morph($("job-counts"), [
    ...choiceLinks([link("", Object.values(states).reduce((a, b) => a + b, 0)), ...shown.map((state) => link(state, states[state] ?? 0))]),
    failure !== "" && el("span", { class: "dim" }, `The count has failed: ${failure}`),
  ]);
}
