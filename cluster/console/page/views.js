// Navigation. The address names the view, and only that view is rendered and polled.
import { cardProblems, cardSection } from "./cards.js";
import { loadEvents, renderMembers } from "./cluster.js";
import { $, el, morph, onClick } from "./dom.js";
import { files } from "./files.js";
import { lamp } from "./format.js";
import { jobViews } from "./jobviews.js";
import { leader } from "./leader.js";
import { loadLogs } from "./logs.js";
import { renderOverview } from "./overview.js";
import { loadSettings } from "./settings.js";
import { sockets } from "./sockets.js";
import { drainCard, roleOf, status, worst } from "./status.js";

/**
 * @typedef {object} Section the content of a view besides its cards
 * @property {() => boolean | undefined} [available]
 * @property {() => void} [open] called when the address changes
 * @property {() => void} [render] called with each status
 * @property {() => Promise<void>} [poll] reads data that is not in the status
 * @property {number} [interval] the shortest time between polls, in milliseconds
 * @property {number} [maxInterval] the longest; short for a section that mostly waits for other nodes
 * @property {(card: string) => string[] | undefined} [presents] for a card whose raw figures the section
 *   replaces, the actions for which it has buttons
 */

/** @type {Map<string, Section>} */
const sections = new Map(Object.entries({
  overview: { render: renderOverview },
  cluster: { render: renderMembers, poll: loadEvents, interval: 3000 },
  leader, sockets, files, jobs: jobViews,
  configuration: { available: () => status.settings, poll: loadSettings, interval: 10_000 },
  logs: { available: () => status.logs, poll: loadLogs, interval: 2000 },
}));

/** Cards that belong to the package of another card share its view. */
const shared = new Map([["outbox", "sockets"], ["storage", "files"], ["settings", "configuration"]]);

/** @param {string} card */
const viewOf = (card) => shared.get(roleOf(card)) ?? roleOf(card);

/** @param {string} view */
const addressOf = (view) => `#${encodeURIComponent(view)}`;

/** @param {string} view */
function sectionOf(view) {
  const section = sections.get(view);
  return section?.available && !section.available() ? undefined : section;
}

let opened = "";
let nextPoll = 0;
let visit = 0;
let settling = 0; // until then, an action may still take effect, so each status is followed by a poll

export function renderView() {
  const cards = status.nodes.flatMap((node) => node.cards).filter((card) => card.name !== drainCard);
  const extra = [...sections.keys()].filter(sectionOf);
  const views = [...new Set(["overview", "cluster", ...cards.map((card) => viewOf(card.name)), ...extra])];
  const view = views.find((v) => addressOf(v) === location.hash.split("?")[0]) ?? "overview";
  const cardsOf = (/** @type {string} */ v) => cards.filter((card) => viewOf(card.name) === v);
  morph($("views"), views.map((v) => {
    const findings = v === "cluster" ? status.nodes.flatMap((node) => node.reasons) : cardsOf(v);
    const level = worst(findings.map((finding) => finding.level));
    return el("a", { href: addressOf(v), "data-key": v, "aria-current": v === view && "page" },
      el("span", {}, v), level !== "green" && lamp(level));
  }));
  const section = sectionOf(view);
  for (const name of sections.keys()) $(`${name}-view`).hidden = name !== view || !section;
  if (opened !== `${view} ${location.hash}`) {
    if (opened && !opened.startsWith(`${view} `)) $("meta").replaceChildren(); // a result belongs to its view
    opened = `${view} ${location.hash}`;
    nextPoll = 0;
    visit++;
    section?.open?.();
  }
  section?.render?.();
  const names = [...new Set(cardsOf(view).map((card) => card.name))];
  morph($("findings"), names.filter((name) => section?.presents?.(name)).flatMap(cardProblems));
  morph($("cards"), names.map((name) => cardSection(name, section?.presents?.(name))));
  if (section && Date.now() >= nextPoll) poll(section);
}

/**
 * Polls a section. A slow query is repeated less often, so that an open page adds little load.
 * @param {Section} section
 */
async function poll({ poll, interval = 0, maxInterval = 60_000 }) {
  const [began, during] = [Date.now(), visit];
  nextPoll = Infinity;
  await poll?.().catch(() => {}); // the status shows an outage, and the next poll tries again
  if (during !== visit) return;
  nextPoll = began < settling ? 0 : Date.now() + Math.max(interval, Math.min(20 * (Date.now() - began), maxInterval));
}

window.addEventListener("hashchange", () => status.nodes.length > 0 && renderView());
document.addEventListener("acted", () => { // an action may have changed the lists
  nextPoll = 0;
  settling = Date.now() + 3000;
  visit++;
  renderView();
});
onClick("#skip", () => $("main").focus());
