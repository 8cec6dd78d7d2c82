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
const client = newID(); // of this page; its numbers begin at 1
const ledger = new Ledger();
const rooms = new Map();
const outboxes = new Map();
let me = null, demo = false, live = null, node = "", current = null, found = null;

// Coming and going.

/** @param {string} query */
const readConfig = (query) => persist("GET", `/api/v4/config${query}`, undefined, () => status("The server does not answer yet. Trying again…"));

async function start() {
  let config = await readConfig("");
  demo = config.demo;
  if (demo) { // Each window has its own user, and a new one has none.
    const name = sessionStorage.getItem("user");
    config = name ? await readConfig(`?as=${encodeURIComponent(name)}`) : {};
  }
  status("");
  door.setUp(demo, enter);
  if (config.user) await enter(config.user).catch((e) => leave(e.message));
  else door.show("");
}

async function enter(user) {
  if (demo) sessionStorage.setItem("user", user.username);
  if (session.user && session.user !== user.username) return restart(); // nothing of the one before is left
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
    r.live = r.loaded = false;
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

session.ended = () => me && leave("You have been signed out.");

// The socket.

function status(text) {
  $("banner").textContent = text;
  $("banner").hidden = !text;
}

function hello(h) {
  node = h.node;
  draw();
}

function state(s, detail) {
  $("lamp").className = s === "connected" ? "lamp on" : "lamp off";
  if (!live && s !== "connecting") return;
  if (s === "connected") {
    status("");
    listRooms();
    presence();
  } else if (s === "closed") {
    if (detail?.code === 4009) status("This page was opened elsewhere.");
    else leave("You have been signed out.");
  } else if (s === "waiting") {
    status("Reconnecting… what you write is kept and sent.");
    call("GET", "/api/v4/users/me").catch(() => {}); // a browser does not report why a socket was refused
  }
  draw();
}

// History is read once the subscription has started, so that the socket delivers all later messages.
function subscribed({ topic }) {
  const room = byTopic(topic);
  if (!room) return;
  room.live = true;
  if (room === current && !room.loaded) history(room);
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
  room.add({ ...m.data });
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
  if (!g.filled && room.loaded) history(room);
  room.notes.push({ after: room.newest, text: g.filled ? "The connection was lost here; what was missed follows." : "Something may be missing here; history is read again." });
  draw();
}

// Rooms.

function addRoom(r) {
  if (!rooms.has(r.id)) {
    const room = new Room(r);
    rooms.set(r.id, room);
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

async function history(room, before = 0) {
  room.loaded = true;
  try {
    const limit = before ? 100 : 200;
    const list = await call("GET", `/api/v4/rooms/${encodeURIComponent(room.id)}/messages?limit=${limit}${before ? `&before=${before}` : ""}`);
    for (const m of list) {
      ledger.note(m);
      room.add(m);
    }
    if (list.length < limit) room.whole = true;
    if (before) room.show += list.length;
  } catch (e) {
    room.loaded = before > 0;
    if (!room.loaded && live) setTimeout(() => room.loaded || room !== current || history(room), e.after || 1000);
  }
  draw();
}

function open(room) {
  if (!room) return;
  if (room !== current) writing.turn(room);
  current = room;
  found = null;
  if (room.live && !room.loaded) history(room);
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
  if (!live || document.hidden || found || !stuck || !current.loaded || current.newest <= current.read) return;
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
dialogs.setUp({ open: openNew, user: () => me, demo: () => demo, leave: restart });
const write = (username) => call("POST", "/api/v4/directs", { username }).then(openNew, (e) => {
  current.notes.push({ after: current.newest, text: `The messages with ${username} were not opened: ${e.message}` });
  draw(true);
});

// Writing.

function outbox(room) {
  let o = outboxes.get(room.id);
  if (!o) {
    o = new Outbox(room.id, client, me, (m) => {
      if (!room.add(m) && m.state === "") room.settle(m);
      if (m.state === "") ledger.note(m);
      draw();
    });
    outboxes.set(room.id, o);
  }
  return o;
}

writing.setUp({
  send(room, text, file) {
    outbox(room).send(extensions.spoken(text), file);
    draw(true);
  },
  typing: (room) => live?.state === "connected" && live.publish(room.topic, { type: "typing" }).catch(() => {}),
  failed(room, text) {
    if (text) room.notes.push({ after: room.newest, text });
    draw();
  },
});

$("text").addEventListener("input", () => draw());
extensions.setUp(draw);

let loading = null, loaded = 0;
$("load").addEventListener("change", (e) => {
  clearInterval(loading);
  if (!e.target.checked) return;
  const o = outbox(current);
  loading = setInterval(() => o.waiting < 100 && o.send(`load ${++loaded}`), 50);
});

window.addEventListener("beforeunload", (e) => {
  const unsent = writing.busy() || [...outboxes.values()].some((o) => o.waiting > 0);
  if (unsent && !restarting) e.preventDefault();
});

// Searching.

$("find").addEventListener("submit", async (e) => {
  e.preventDefault();
  const q = $("query").value.trim();
  if (!q) return closeFound();
  try {
    found = { q, list: await call("GET", `/api/v4/search?q=${encodeURIComponent(q)}`) };
  } catch (err) {
    found = { q, list: [], error: err.message };
  }
  draw();
  log.focus();
});
function closeFound() {
  if (!found) return;
  $("query").value = "";
  open(current);
}
$("found-close").addEventListener("click", closeFound);

// show opens the room of a message that was found, with its history up to there.
async function show(m) {
  const room = rooms.get(m.room);
  open(room);
  for (let n = 0; n < 20 && !room.messages.has(m.id) && !room.whole; n++) await history(room, room.oldest);
  room.show = Math.max(room.show, room.sorted.length);
  stuck = false;
  draw();
  requestAnimationFrame(() => requestAnimationFrame(() => {
    const e = [...log.children].find((x) => x.dataset.key === m.id);
    e?.scrollIntoView({ block: "center" });
    e?.classList.add("shown");
    scrolled(); // also where there is nothing to scroll
  }));
}

// Drawing, once a frame.

const log = $("log");
let drawing = false;
let toEnd = false;
let stuck = true; // the newest message is in view, and stays so
function scrolled() {
  stuck = log.scrollHeight - log.scrollTop - log.clientHeight < 80;
  if (stuck && me && current) draw(); // what has come into view is read
}
log.addEventListener("scroll", scrolled);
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
    rooms.get(m.room).remove(m);
    outbox(rooms.get(m.room)).drop(m);
    draw();
  },
  older: (room) => {
    if (room.show < room.sorted.length) room.show += 100;
    else history(room, room.oldest);
    draw();
  },
  show,
};

function typingText() {
  const now = Date.now();
  const names = [...current.typing].filter(([, until]) => until > now).map(([u]) => u);
  if (names.length > 3) return "several people are typing…";
  return names.length ? `${names.join(", ")} ${names.length > 1 ? "are" : "is"} typing…` : "";
}

function paint() {
  const { lost, duplicates } = ledger;
  $("where-text").textContent = node ? `you are on ${node} · lost ${lost} · duplicates ${duplicates}` : "connecting";
  $("where").classList.toggle("bad", lost + duplicates > 0);
  $("room-name").textContent = found ? `Found for “${found.q}”` : current.direct ? current.name : `# ${current.name}`;
  $("found-close").hidden = !found;
  $("write").hidden = $("typing").hidden = !!found;
  $("typing").textContent = writing.busy() || extensions.hint($("text").value) || typingText();

  const height = log.scrollHeight, top = log.scrollTop;
  const first = log.querySelector(".msg")?.dataset.key;
  reconcile(log, found ? foundItems(found, rooms, actions) : roomItems(current, actions));
  if (found) log.scrollTop = 0;
  else if (stuck || toEnd) {
    log.scrollTop = log.scrollHeight;
    stuck = true;
  } else if (log.querySelector(".msg")?.dataset.key !== first) log.scrollTop = top + log.scrollHeight - height;
  toEnd = false;
  markRead();
  side.paint({ rooms, current, me, open, write });
}

start();
