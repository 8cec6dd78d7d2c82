// The job browser. The filter and the page are kept in the address, as in #jobs?state=failed.
import { confirm, messageOf, postChange, run, runOnNodes } from "./actions.js";
import { $, button, el, field, morph, onClick } from "./dom.js";
import { ago, badge, count, problem, span, tableHead } from "./format.js";
import { attempts, onJobShown } from "./job.js";
import { pollCounts, recount } from "./jobcounts.js";
import { jobCount } from "./overview.js";
import { request } from "./session.js";
import { status, statsOf } from "./status.js";

/** @typedef {import("./job.js").Job} Job */
/** @typedef {"retry" | "cancel" | "delete"} Verb */

const pageSize = 50;
const filters = ["state", "kind", "queue", "schedule", "id", "batch"];

/** The states in which each operation has an effect. */
const statesFor = {
  retry: ["retryable", "failed", "discarded", "cancelled", "skipped", "warning", "succeeded"],
  cancel: ["pending", "running", "retryable"],
  delete: ["pending", "retryable", "failed", "discarded", "cancelled", "skipped", "warning", "succeeded"],
};
const titles = { retry: "Retry", cancel: "Cancel", delete: "Delete" };
const verbs = /** @type {Verb[]} */ (Object.keys(titles));

/** @param {Verb} verb */
const allows = (verb) => status.allow_actions && !(verb === "delete" && status.protect_data);

/** @type {{jobs: Job[], next?: number, searching: boolean} | null} null before the first response */
let page = null;
let query = new URLSearchParams();
let failure = "";
let loading = new AbortController();

/** @type {Set<number>} */
const selected = new Set();

/** @type {string[]} the values of "before" that lead back to the first page */
let newerPages = [];

/** Shows the jobs that the address selects. */
export function openJobs() {
  const given = new URLSearchParams(location.hash.split("?")[1]);
  query = new URLSearchParams();
  for (const name of [...filters, "before"]) if (given.get(name)) query.set(name, given.get(name) ?? "");
  for (const name of filters) field(`jobs-${name}`).value = query.get(name) ?? "";
  const conditions = filters.filter((name) => query.has(name)).map((name) => `${name} ${query.get(name)}`);
  $("job-conditions").textContent = conditions.length ? `Search: ${conditions.join(", ")}` : "Search";
  if (!query.has("before")) newerPages = [];
  page = null;
  failure = "";
  selected.clear();
  loading.abort();
  renderJobs();
}

/** Refreshes the list, unless the user is working with it. */
export async function pollJobs() {
  if (selected.size === 0 && !document.querySelector("dialog[open]")) await load();
}

async function load() {
  loading.abort();
  const { signal } = loading = new AbortController();
  try {
    // A search of a large table takes several requests. A new query shows each step, and a refresh
    // keeps the old rows until it is complete.
    const showSteps = page === null || page.searching;
    const step = new URLSearchParams(query);
    /** @type {Job[]} */
    let jobs = [];
    for (let searching = true; searching;) {
      step.set("limit", String(pageSize - jobs.length));
      const found = await (await request(`joblist.json?${step}`, "GET", undefined, signal)).json();
      jobs = [...jobs, ...found.jobs];
      searching = found.next > 0 && jobs.length < pageSize;
      step.set("before", found.next);
      if (showSteps || !searching) page = { jobs, next: found.next, searching };
      failure = "";
      renderJobs();
    }
  } catch (error) {
    if (signal.aborted) return;
    failure = messageOf(error);
    renderJobs();
  }
}

/** @param {URLSearchParams} next */
function go(next) {
  if (String(next) === String(query)) load();
  else location.hash = `jobs?${next}`;
}

/** @param {string} before "" for the first page */
function turnTo(before) {
  const next = new URLSearchParams(query);
  if (before) next.set("before", before);
  else next.delete("before");
  go(next);
}

function renderQueues() {
  const reports = statsOf("jobs").map(({ stats }) => stats);
  const backlog = new Map(Object.entries(reports[0]?.backlog ?? {}));
  const rules = new Map(Object.entries(reports[0]?.queues ?? {}));
  const served = reports.flatMap((stats) => Object.keys(stats.room ?? {}));
  const queues = [...new Set([...served, ...backlog.keys(), ...rules.keys()])].sort();
  morph($("queues"), queues.map((name) => {
    const { paused, rate_limit: limit } = rules.get(name) ?? {};
    const verb = paused ? "Resume" : "Pause";
    return el("li", { "data-key": name },
      el("a", { href: `#jobs?${new URLSearchParams({ queue: name })}` }, name),
      el("span", {}, `${jobCount(backlog.get(name) ?? 0)} ready`),
      paused && badge("paused", "bad"),
      limit?.max > 0 && badge(`${count(limit.max)} per ${span(limit.interval_seconds)}`),
      status.allow_actions && button(verb, { "data-queue": name, "aria-label": `${verb} queue ${name}` }));
  }));
  /** @type {(id: string, names: string[]) => void} */
  const suggest = (id, names) => morph($(id), [...new Set(names)].sort().map((value) => el("option", { value })));
  suggest("known-queues", queues);
  suggest("known-kinds", reports.flatMap((stats) => Object.keys(stats.kinds ?? {})));
  suggest("known-schedules", (reports[0]?.schedules ?? []).map((/** @type {any} */ s) => s.name));
}

/** @param {Job} job */
function row(job) {
  const { id, state } = job;
  const [event, at] = job.finished ? ["ended", job.finished]
    : ["pending", "retryable"].includes(state) ? ["due", job.run_at] : ["started", job.started];
  /** @param {Verb} verb */
  const action = (verb) => statesFor[verb].includes(state) &&
    button(titles[verb], { "data-verb": verb, "data-id": id, "aria-label": `${titles[verb]} job ${id}` });
  return el("tr", { "data-key": id },
    status.allow_actions && el("td", {},
      el("input", { type: "checkbox", "data-select": id, checked: selected.has(id), "aria-label": `Select job ${id}` })),
    el("td", {}, button(String(id), { class: "link", "data-job": id, "aria-label": `Details of job ${id}` })),
    el("td", { class: "name" }, job.kind), el("td", { class: "name dim" }, job.queue),
    el("td", {}, badge(state, `state-${state.replace(" ", "-")}`), state === "running" && !!job.progress && ` ${job.progress}%`),
    el("td", { class: "dim" }, attempts(job)),
    el("td", { class: "dim", title: at }, `${event} ${ago(at)}`),
    el("td", { class: "text" }, el("code", {}, job.args), job.error && el("code", { class: "error" }, job.error)),
    status.allow_actions && el("td", { class: "buttons" }, action("retry"), action("cancel")));
}

/** @param {Verb} verb */
const selectedFor = (verb) =>
  (page?.jobs ?? []).filter((job) => selected.has(job.id) && statesFor[verb].includes(job.state));

/**
 * Returns the states that "all matching" changes. Retrying and deleting need a state in the filter,
 * because they would otherwise run the successful jobs again, or empty the table.
 * @param {Verb} verb
 */
function matchingStates(verb) {
  const state = query.get("state");
  if (state) return statesFor[verb].filter((s) => s === state);
  return verb === "cancel" ? statesFor.cancel : [];
}

export function renderJobs() {
  renderQueues();
  const jobs = page?.jobs ?? [];
  const all = jobs.length > 0 && jobs.every(({ id }) => selected.has(id));
  const titlesOfColumns = ["ID", "kind", "queue", "state", "attempts", "time", "arguments and error"];
  const selectAll = el("input", { type: "checkbox", id: "select-all", checked: all, "aria-label": "Select this page" });
  const note = !page ? "Searching …" : page.searching ? `Searching below ID ${page.next} …`
    : jobs.length === 0 ? "No job matches." : "";
  morph($("job-list"), [
    failure !== "" && problem({ level: "red", text: failure }),
    jobs.length > 0 && el("table", { class: "jobs", "data-key": "jobs" },
      tableHead(status.allow_actions ? [selectAll, ...titlesOfColumns, ""] : titlesOfColumns),
      el("tbody", {}, ...jobs.map(row))),
    note !== "" && !failure && el("p", {}, note),
  ]);
  $("bulk").hidden = !status.allow_actions;
  for (const verb of verbs) {
    $(`${verb}-selected`).hidden = $(`${verb}-matching`).hidden = !allows(verb);
    const n = selectedFor(verb).length;
    $(`${verb}-selected`).textContent = `${titles[verb]} ${n ? `${n} ` : ""}selected`;
    $(`${verb}-selected`).toggleAttribute("disabled", n === 0);
    $(`${verb}-matching`).toggleAttribute("disabled", jobs.length === 0 || matchingStates(verb).length === 0);
  }
  $("newer").toggleAttribute("disabled", !query.has("before"));
  $("older").toggleAttribute("disabled", !page?.next || page.searching);
}

/**
 * Retries or cancels jobs after a confirmation.
 * @param {Verb} verb
 * @param {string} subject describes the jobs
 * @param {object} filter
 */
async function change(verb, subject, filter) {
  const warning = verb === "delete" ? " This cannot be undone, and cancels the jobs that still wait for a deleted one." : "";
  if (!await confirm(`${titles[verb]} ${subject}?${warning}`, { verb: `Yes, ${verb}` })) return;
  await run(verb, async () => {
    const { changed, error } = await postChange("jobchange", { verb, ...filter });
    const result = `${count(changed)} ${changed === 1 ? "job" : "jobs"} changed`;
    if (error) throw new Error(`${result}, then: ${error}`);
    if (changed > 0) return result;
    throw new Error(`no job changed: the state is different now${verb === "retry" ? ", or the unique key is in use" : ""}`);
  });
  selected.clear();
  recount();
  pollCounts();
  await load();
}

/**
 * @param {Verb} verb
 * @param {Job[]} jobs
 */
function changeJobs(verb, jobs) {
  // A job that has succeeded since the list was read must not run again, and one that has been
  // retried must not be deleted.
  const states = verb !== "cancel" ? [...new Set(jobs.map((job) => job.state))] : [];
  const succeeded = verb === "retry" && states.includes("succeeded") ? ", even if it has succeeded" : "";
  const subject = jobs.length === 1 ? `job ${jobs[0].id} (${jobs[0].kind})` : `each of ${jobs.length} jobs`;
  return change(verb, subject + succeeded, { ids: jobs.map((job) => job.id), states });
}

/** @param {Verb} verb */
async function changeMatching(verb) {
  const conditions = filters.slice(1).filter((name) => query.has(name)).map((name) => [name, query.get(name)]);
  const { id, batch, ...names } = Object.fromEntries(conditions);
  const states = matchingStates(verb);
  // Jobs that are enqueued while the user reads the question are left alone.
  const newest = await request("joblist.json?limit=1").then((response) => response.json());
  const before = (newest.jobs[0]?.id ?? 0) + 1;
  const filter = { ...names, states, ids: id ? [Number(id)] : null, batch: batch ? Number(batch) : undefined, before };
  const where = conditions.map(([name, value]) => `${name} “${value}”`).join(" and ");
  await change(verb, `all ${states.join(", ")} jobs${where && ` with ${where}`}, on every page`, filter);
}

for (const verb of verbs) {
  onClick(`button[data-verb=${verb}]`, ({ dataset }) =>
    changeJobs(verb, page?.jobs.filter((job) => job.id === Number(dataset.id)) ?? []));
  onClick(`#${verb}-selected`, () => changeJobs(verb, selectedFor(verb)));
  onClick(`#${verb}-matching`, () => changeMatching(verb).catch((error) => run(verb, () => Promise.reject(error))));
}

onJobShown((job) => {
  $("job-actions").replaceChildren(...verbs.filter((verb) => allows(verb) && statesFor[verb].includes(job.state))
    .map((verb) => {
      const action = button(titles[verb], {});
      action.addEventListener("click", () => {
        action.closest("dialog")?.close();
        changeJobs(verb, [job]);
      });
      return action;
    }));
});

onClick("input[data-select]", ({ dataset }) => {
  if (!selected.delete(Number(dataset.select))) selected.add(Number(dataset.select));
  renderJobs();
});

onClick("#select-all", () => {
  selected.clear();
  if (field("select-all").checked) for (const { id } of page?.jobs ?? []) selected.add(id);
  renderJobs();
});

onClick("button[data-queue]", async ({ textContent: verb, dataset: { queue } }) => {
  const action = `${verb?.toLowerCase()} queue`;
  if (await confirm(`${verb} the queue “${queue}” on every node?`, { verb: `Yes, ${action}` })) {
    await runOnNodes(action, "action", { card: "jobs", action, arg: queue });
  }
});

onClick("#older", () => {
  newerPages.push(query.get("before") ?? "");
  turnTo(String(page?.next));
});
onClick("#newer", () => turnTo(newerPages.pop() ?? ""));

function applyFilter() {
  const entries = filters.map((name) => [name, field(`jobs-${name}`).value.trim()]);
  go(new URLSearchParams(entries.filter(([, value]) => value)));
}
$("jobs-state").addEventListener("change", applyFilter);
$("job-filter").addEventListener("submit", (event) => {
  event.preventDefault();
  applyFilter();
});
