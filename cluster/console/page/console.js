// The entry point. It follows the status by server-sent events, or by polling if a proxy blocks them.
import { recordCards } from "./cards.js";
import { $ } from "./dom.js";
import { span } from "./format.js";
import { recordCharts } from "./overview.js";
import { request, startSession, unauthorized } from "./session.js";
import { prune } from "./spark.js";
import { setStatus } from "./status.js";
import { renderView } from "./views.js";

let received = 0; // when the last status arrived

/** @type {EventSource | null} */
let stream = null;
let pollTimer = 0;
let nextStepTimer = 0; // falls back to polling, or tries the stream again

/** @param {import("./status.js").Status} status */
function render(status) {
  setStatus(status);
  received = Date.now();
  recordCards();
  recordCharts();
  prune(Date.parse(status.at));
  document.body.classList.remove("locked");
  const { level, text } = status.verdict;
  const verdict = `${level === "green" ? "OK" : level.toUpperCase()}: ${text}`;
  $("top").className = level;
  if ($("verdict").textContent !== verdict) $("verdict").textContent = $("verdict").title = verdict;
  document.title = verdict.slice(0, 60);
  $("bundle").hidden = !status.allow_actions;
  renderView();
  showAge();
}

function showAge() {
  const age = (Date.now() - received) / 1000;
  $("main").classList.toggle("stale", received > 0 && age > 5);
  const when = age < 2 ? "now" : `${span(age)} ago`;
  $("age").textContent = received ? `${stream ? "live" : "polling"}, as of ${when}` : "";
}

function stop() {
  stream?.close();
  stream = null;
  clearInterval(pollTimer);
  clearTimeout(nextStepTimer);
}

/** Polls once. Without a session it hides the page and stops until the user signs in. */
async function poll() {
  try {
    const status = await (await request("status.json")).json();
    if (!document.hidden) render(status); // a view can send further requests
  } catch (error) {
    if (!unauthorized(error)) return; // the age shows it
    stop();
    received = 0;
    document.title = "Cluster console";
    document.body.classList.add("locked");
  }
}

function fallBack() {
  stop();
  pollTimer = setInterval(poll, 2000);
  nextStepTimer = setTimeout(connect, 15_000);
  if (!received) poll();
}

function connect() {
  stop();
  if (document.hidden) return;
  stream = new EventSource("events");
  nextStepTimer = setTimeout(fallBack, 5000); // a proxy that buffers the stream reports no error
  stream.onerror = fallBack;
  stream.onmessage = ({ data }) => {
    clearTimeout(nextStepTimer);
    nextStepTimer = setTimeout(fallBack, 8000);
    render(JSON.parse(data));
  };
}

setInterval(showAge, 1000);
setInterval(() => { // an open stream would outlive the session
  if (document.hidden || $("sign-out").hidden) return;
  request("session").catch((error) => {
    if (unauthorized(error)) poll();
  });
}, 3000);
document.addEventListener("visibilitychange", connect);
startSession(() => {
  received = 0;
  connect();
});
