// The entry point. It follows the status by server-sent events, or by polling if a proxy blocks them.
import { recordCards } from "./cards.js";
import { $ } from "./dom.js";
import { clock, span } from "./format.js";
import { recordCharts } from "./overview.js";
import { request, startSession, unauthorized } from "./session.js";
import { prune } from "./spark.js";
import { setStatus, status } from "./status.js";
import { renderView } from "./views.js";

let received = 0; // when the last status arrived
let watching = Date.now(); // since when the page has been asking without a break

const staleMillis = 5000;
const outageMillis = 10_000; // A status may wait for slow checks, and for a proxy to choose another node.

/** @type {EventSource | null} */
let stream = null;
let streaming = false; // the stream has delivered a status
let pollTimer = 0;
let nextStepTimer = 0; // falls back to polling, or tries the stream again

/** @param {import("./status.js").Status} next */
function render(next) {
  setStatus(next);
  received = Date.now();
  recordCards();
  recordCharts();
  prune(Date.parse(status.at));
  document.body.classList.remove("locked");
  $("bundle").hidden = !status.allow_actions;
  renderView();
  showAge();
}

/**
 * Returns the verdict of the last status while that is fresh.
 * @returns {{level: string, text: string}} without a level if nothing is known
 */
function currentVerdict() {
  const now = Date.now();
  const paused = document.hidden || document.body.classList.contains("locked");
  if (!paused && now - received <= staleMillis) return status.verdict;
  if (paused || now - Math.max(received, watching) <= outageMillis) return { level: "", text: "Asking the nodes …" };
  return { level: "red", text: `no node has responded since ${clock(new Date(received || watching).toISOString())}` };
}

function showVerdict() {
  const { level, text } = currentVerdict();
  const verdict = level ? `${level === "green" ? "OK" : level.toUpperCase()}: ${text}` : text;
  $("top").className = level;
  if ($("verdict").textContent !== verdict) $("verdict").textContent = $("verdict").title = verdict;
  document.title = level ? verdict.slice(0, 60) : "Cluster console";
}

function showAge() {
  showVerdict();
  const age = (Date.now() - received) / 1000;
  const stale = received > 0 && age * 1000 > staleMillis;
  for (const id of ["main", "views"]) $(id).classList.toggle("stale", stale);
  const when = age < 2 ? "now" : `${span(age)} ago`;
  const mode = stale ? "outdated" : streaming ? "live" : "polling";
  $("age").textContent = received ? `${mode}, as of ${when}` : "";
}

function stop() {
  stream?.close();
  stream = null;
  streaming = false;
  clearInterval(pollTimer);
  clearTimeout(nextStepTimer);
}

/** Polls once. Without a session it hides the page and stops until the user signs in. */
async function poll() {
  try {
    const next = await (await request("status.json")).json();
    if (!document.hidden) render(next); // a view can send further requests
  } catch (error) {
    if (!unauthorized(error)) return; // the verdict shows it
    stop();
    received = 0;
    document.body.classList.add("locked");
    showVerdict();
  }
}

function fallBack() {
  stop();
  pollTimer = setInterval(poll, 2000);
  nextStepTimer = setTimeout(connect, 15_000);
  poll();
}

/** Tries the stream. Polling continues until that delivers. */
function connect() {
  stream = new EventSource("events");
  nextStepTimer = setTimeout(fallBack, 5000); // a proxy that buffers the stream reports no error
  stream.onerror = fallBack;
  stream.onmessage = ({ data }) => {
    streaming = true;
    clearInterval(pollTimer);
    clearTimeout(nextStepTimer);
    nextStepTimer = setTimeout(fallBack, 8000);
    render(JSON.parse(data));
  };
}

/** Starts over, or stops while the page is hidden. */
function watch() {
  stop();
  watching = Date.now();
  showAge();
  if (!document.hidden) connect();
}

setInterval(showAge, 1000);
setInterval(() => { // an open stream would outlive the session
  if (document.hidden || $("sign-out").hidden) return;
  request("session").catch((error) => {
    if (unauthorized(error)) poll();
  });
}, 3000);
document.addEventListener("visibilitychange", watch);
startSession(() => {
  received = 0;
  watch();
});
