// The page: keeps one WebSocket for all rooms, and shows what comes.

import { connect } from "/ws.js";
import { call, newID, persist, session } from "./api.js";
import * as awake from "./awake.js";
import * as dialogs from "./dialogs.js";
import * as door from "./door.js";
import * as extensions from "./extensions.js";
import { Ledger } from "./ledger.js";
import { foundItems, roomItems } from "./log.js";
import { Outbox } from "./outbox.js";
import { Room } from "./room.js";
import * as side from "./side.js";
import { reconcile } from "./view.js";
import * as writing from "./write.js";

const $ = (id) => document.getElementById(id);

/**
 * Imports a script that the servers of the previous release lack. During an upgrade, a proxy may ask
 * one of those. A browser remembers a failed import, so each attempt has its own URL.
 * @param {string} name
 */
async function importNew(name) {
  for (let attempt = 0; attempt < 30; attempt++) {
    try {
      return await import(attempt ? `./${name}?try=${attempt}` : `./${name}`);
    } catch {
      await new Promise((done) => setTimeout(done, Math.random() * 100 * attempt));
    }
  }
  location.reload(); // The upgrade may have been rolled back.
  throw new Error(`no server has ${name}`);
}

const [storage, { Scroller }, { Search }, { Timeline }] = await Promise.all(["kept.js", "scroll.js", "search.js", "timeline.js"].map(importNew));

const client = newID(); // of this page; its numbers begin at 1
const ledger = new Ledger();
const rooms = new Map();
const timelines = new Map(); // by room
const outboxes = new Map();
let userID = "", kept = null;
let me = null, demo = false, live = null, node = "", current = null, found = null;

// Coming and going.

/** @param {string} query */
const readConfig = (query) => persist("GET", `/api/v4/config${query}`, undefined, () => status("The server does not answer yet. Trying again…"));

async function start() {
  let config = await readConfig("");
  demo = config.demo;
  if (demo) { // Each window has its own user, and a new one has none.
    const name = storage.read("sessionStorage", "user");
    config = name ? await readConfig(`?as=${encodeURIComponent(name)}`) : {};
  }
  status("");
  door.setUp(demo, enter);
  if (config.user) await enter(config.user).catch((e) => leave(e.message));
  else door.show("");
}

async function enter(user) {
  if (demo) storage.write("sessionStorage", "user", user.username);
  if (userID && userID !== user.id) return restart(); // nothing of the one before is left
  userID = user.id;
  kept ??= new storage.Kept(userID);
  session.user = user.username;
  const list = await persist("GET", "/api/v4/rooms");
  me = user.username;
  $("me-name").textContent = me;
  $("load-box").hidden = !demo;
  $("door").hidden = true;
  $("app").hidden = false;
  live = connect(`/api/v4/websocket?as=${encodeURIComponent(me)}`, { // the only path that some proxies upgrade
    topics: ["rooms", `user:${me}`], maxRetry: 30000,
    onmessage: take, ongap: gap, onstate: state, onhello: hello, onsubscribed: subscribed,
  });
  takeRooms(list);
  for (const r of rooms.values()) { // of before, when the same user signs in again
    r.live = false;
    live.subscribe(r.topic);
  }
  for (const o of outboxes.values()) o.resume();
  awake.watch(live);
  extensions.load(me);
  open(current ?? linkedRoom() ?? rooms.values().next().value);
}

// leave shows the door. What was written and not sent is kept for the same user.
function leave(why) {
  if (live) {
    const old = live;
    live = null;
    awake.watch(null);
    old.close();
  }
  status("");
  if ($("door").hidden) door.show(why);
}

let restarting = false;
function restart() {
  restarting = true;
  location.reload();
}

// The next person at this browser must find nothing of a user who has signed out.
function signedOut() {
  kept.clear();
  restart();
}

session.ended = () => me && leave("You have been signed out.");

// The socket.

let wasLost = false; // the banner says that the page is reconnecting

function status(text) {
  $("banner").textContent = text;
  $("banner").hidden = !text;
}

// The banner promises only what the browser's storage can keep.
function reconnecting() {
  if (!wasLost) return;
  status(kept.works() ? "Reconnecting… what you write is kept and sent."
    : "Reconnecting… this browser cannot store what you write, so leave this page open until it is sent.");
}

function hello(h) {
  node = h.node;
  draw();
}

function state(s, detail) {
  $("lamp").className = s === "connected" ? "lamp on" : "lamp off";
  if (s !== "connected") node = "";
  if (s !== "connecting") wasLost = s === "waiting";
  if (!live && s !== "connecting") return;
  if (s === "connected") {
    status("");
    listRooms();
    presence();
  } else if (s === "closed") {
    if (detail?.code === 4009) status("This page was opened elsewhere.");
    else leave("You have been signed out.");
  } else if (s === "waiting") {
    reconnecting();
    call("GET", "/api/v4/users/me").catch(() => {}); // a browser does not report why a socket was refused
  }
  draw();
}

// History is read once the subscription has started, so that the socket delivers all later messages.
function subscribed({ topic, kind }) {
  const room = byTopic(topic);
  if (!room) return;
  room.live = true;
  if (kind === "fresh") timelines.get(room).gap(false); // after a new sign-in, nothing is replayed
  if (room === current) timelines.get(room).load();
}

const byTopic = (topic) => (topic.startsWith("room:") ? rooms.get(topic.slice(5)) : undefined);

function take(m) {
  if (m.topic === "rooms") return m.data.type === "extensions" ? extensions.changed(m.data) : addRoom(m.data);
  if (m.topic.startsWith("user:")) return own(m.data);
  const room = byTopic(m.topic);
  if (!room) return;
  if (m.ephemeral) {
    if (m.data.type === "typing" && m.data.user !== me) {
      room.typing.set(m.data.user, Date.now() + 5000);
      setTimeout(draw, 5100);
    }
    return draw();
  }
  if (m.filled) ledger.note(m.data);
  else ledger.deliver(m.data);
  room.typing.delete(m.data.user);
  timelines.get(room).receive({ ...m.data }, m.filled);
  room.count(m.data, me);
  draw();
}

// own handles what only this user's pages receive: a direct room, or what another one has read.
function own(data) {
  if (data.type === "read") {
    if (rooms.get(data.room)?.seen(data.seq) === false) listRooms();
    return draw();
  }
  addRoom(data);
  listRooms();
}

function gap(g) {
  const room = byTopic(g.topic);
  if (!room) return (listRooms(), extensions.load(me));
  timelines.get(room).gap(g.filled);
}

// Rooms.

function addRoom(r) {
  if (!rooms.has(r.id)) {
    const room = new Room(r);
    rooms.set(r.id, room);
    timelines.set(room, new Timeline(room, ledger, draw));
    room.draft = kept.draft(room.id);
    // An Outbox of the previous release cannot restore. The messages then wait for the next load.
    for (const m of kept.unsent(room.id)) outbox(room).restore?.(m);
    live?.subscribe(room.topic);
    draw();
  }
  return rooms.get(r.id);
}

function takeRooms(list) {
  for (const r of list) addRoom(r).counted(r);
  draw();
}

const listRooms = () => call("GET", "/api/v4/rooms").then(takeRooms, () => {}); // the next connection asks again

function open(room) {
  if (!room) return;
  if (room !== current) writing.turn(room);
  timelines.get(current)?.toEnd(); // so that it can forget old messages
  current = room;
  found = hit = null;
  timelines.get(room).toEnd();
  if (room.live) timelines.get(room).load();
  window.history.replaceState(null, "", `#${encodeURIComponent(room.id)}`);
  menu(false);
  $("write").hidden = false; // or it cannot have the focus
  draw(true);
  presence();
  if (matchMedia("(min-width: 721px)").matches) $("text").focus();
}

const linkedRoom = () => [...rooms.values()].find((r) => location.hash === `#${encodeURIComponent(r.id)}`);
window.addEventListener("hashchange", () => open(linkedRoom()));

async function presence() {
  const room = current;
  if (!room || !live || document.hidden) return;
  const here = await call("GET", `/api/v4/rooms/${encodeURIComponent(room.id)}/presence`).catch(() => null);
  if (here) Object.assign(room, { here: here.users, present: here.count });
  draw();
}
setInterval(presence, 4000);

// markRead tells the server, and so the other devices, what is in view.
let marking = null;
function markRead() {
  if (!live || document.hidden || found || !timelines.get(current).following || !current.loaded || current.newest <= current.read) return;
  current.seen(current.newest);
  const room = current;
  marking ??= setTimeout(async () => {
    marking = null;
    await call("POST", `/api/v4/rooms/${encodeURIComponent(room.id)}/read`, { seq: room.read }).catch(() => {}); // the next message does it
  }, 300);
}
document.addEventListener("visibilitychange", () => (presence(), draw()));

function menu(on) {
  $("side").classList.toggle("open", on);
  $("menu").setAttribute("aria-expanded", String(on));
}
$("menu").addEventListener("click", () => menu(!$("side").classList.contains("open")));
document.addEventListener("keydown", (e) => {
  if (e.key !== "Escape" || document.querySelector("dialog[open]")) return;
  menu(false);
  closeFound();
});
document.querySelector(".talk").addEventListener("click", () => menu(false));

const openNew = (r) => open(addRoom(r));
dialogs.setUp({ open: openNew, user: () => me, demo: () => demo, leave: signedOut });
const write = (username) => call("POST", "/api/v4/directs", { username }).then(openNew, (e) => {
  current.notes.push({ after: current.newest, text: `The messages with ${username} were not opened: ${e.message}` });
  toNewest();
});

// Writing.

function outbox(room) {
  let o = outboxes.get(room.id);
  if (!o) {
    o = new Outbox(room.id, client, me, (m) => {
      room.add(m);
      if (m.state === "") sent(room, m);
      draw();
    });
    outboxes.set(room.id, o);
  }
  return o;
}

function sent(room, m) {
  kept.remove(m);
  ledger.note(m);
  reconnecting();
  if (room.messages.get(m.id) !== m) return;
  if (m.seq) room.settle(m);
  else room.remove(m); // Another page has sent it, and the socket or the history brings it.
}

function keepDraft() {
  kept.setDraft(current.id, $("text").value);
  reconnecting();
}

writing.setUp({
  send(room, text, file) {
    kept.add(outbox(room).send(extensions.spoken(text), file));
    keepDraft();
    if (room === current && !found) toNewest();
  },
  typing: (room) => live?.state === "connected" && live.publish(room.topic, { type: "typing" }).catch(() => {}),
  failed(room, text) {
    if (text) room.notes.push({ after: room.newest, text });
    draw();
  },
});

$("text").addEventListener("input", () => {
  keepDraft();
  draw(timelines.get(current).following); // Resizing the box scrolls the list, but the user has not.
});
extensions.setUp(draw);

let loading = null, loaded = 0;
$("load").addEventListener("change", (e) => {
  clearInterval(loading);
  if (!e.target.checked) return;
  const o = outbox(current);
  loading = setInterval(() => o.waiting < 100 && o.send(`load ${++loaded}`), 50);
});

window.addEventListener("beforeunload", (e) => {
  const unsent = writing.busy() || kept?.incomplete || [...outboxes.values()].some((o) => o.waiting > 0);
  if (unsent && !restarting) e.preventDefault();
});

// Searching.

$("find").addEventListener("submit", (e) => {
  e.preventDefault();
  const q = $("query").value.trim();
  if (!q) return closeFound();
  const search = new Search(q, draw, () => found === search);
  found = search;
  draw();
  log.focus();
});
function closeFound() {
  if (!found) return;
  $("query").value = "";
  open(current);
}
$("found-close").addEventListener("click", closeFound);

// show opens the room of a message that was found, at that message.
async function show(result) {
  const m = { ...result };
  delete m.where; // or the room would draw it as a result
  const room = rooms.get(m.room);
  open(room);
  if (!await timelines.get(room).jump(m)) return;
  hit = { id: m.id, centered: false };
  draw();
}

// Drawing, once a frame.

const log = $("log");
const scroller = new Scroller(log, (atEnd) => {
  if (found || !current) return;
  timelines.get(current).follow(atEnd);
  if (atEnd) draw(); // what has come into view is read
});
let drawing = false;
let toEnd = false;
let hit = null; // the message that was opened from a search

function toNewest() {
  hit = null;
  timelines.get(current).toEnd();
  draw(true);
}

function draw(end = false) {
  toEnd ||= end === true;
  if (drawing) return;
  drawing = true;
  requestAnimationFrame(() => {
    drawing = false;
    if (me && current) paint();
  });
}

const actions = {
  again: (m) => outbox(rooms.get(m.room)).again(m),
  drop: (m) => {
    kept.remove(m);
    rooms.get(m.room).remove(m);
    outbox(rooms.get(m.room)).drop(m);
    draw();
  },
  older: () => timelines.get(current).older(),
  newer: () => timelines.get(current).newer(),
  newest: toNewest,
  show,
};

function typingText() {
  const now = Date.now();
  const names = [...current.typing].filter(([, until]) => until > now).map(([u]) => u);
  if (names.length > 3) return "several people are typing…";
  return names.length ? `${names.join(", ")} ${names.length > 1 ? "are" : "is"} typing…` : "";
}

function paintRoom(timeline) {
  const change = () => reconcile(log, roomItems(timeline.view, actions));
  if (toEnd) timeline.follow(true);

  if (hit && !hit.centered) {
    change();
    scroller.center(hit.id);
    hit.centered = true;
    timeline.follow(scroller.atEnd);
  } else if (timeline.following) {
    change();
    scroller.toEnd();
  } else {
    scroller.keep(change);
    timeline.follow(scroller.atEnd);
  }
  if (hit) scroller.find(hit.id)?.classList.add("shown");
}

let paintedSearch = null;
function paintFound() {
  reconcile(log, found.items(() => foundItems(found, rooms, actions)));
  if (found !== paintedSearch) scroller.to(0);
  paintedSearch = found;
}

function paint() {
  const timeline = timelines.get(current);
  const { lost, duplicates } = ledger;
  $("where-text").textContent = node ? `you are on ${node} · lost ${lost} · duplicates ${duplicates}` : "connecting";
  $("where").classList.toggle("bad", lost + duplicates > 0);
  $("room-name").textContent = found ? `Found for “${found.q}”` : current.direct ? current.name : `# ${current.name}`;
  $("found-close").hidden = !found;
  $("write").hidden = $("typing").hidden = !!found;
  $("typing").textContent = writing.busy() || extensions.hint($("text").value) || timeline.status || typingText();

  if (found) paintFound();
  else paintRoom(timeline);
  toEnd = false;
  markRead();
  side.paint({ rooms, current, me, open, write });
}

start();
