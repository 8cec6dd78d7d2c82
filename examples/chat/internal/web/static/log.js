// What stands in the middle: the messages of a room, or what was found.

import { drawn } from "./extensions.js";
import { dayOf, dayText, el, message } from "./view.js";

const item = (m, first, actions) => ({ key: m.id, sign: `${m.state ?? ""} ${first} ${m.at} ${drawn()}`, make: () => message(m, first, actions) });

const button = (kind, text, onclick) => el("button", { type: "button", class: kind, onclick }, text);

/** Items of a room for reconcile. actions.older, newer and newest are called for other parts of its history. */
export function roomItems(room, actions) {
  const items = [];
  const list = room.sorted.slice(-room.show);
  if (!room.loaded) items.push({ key: "loading", sign: "", make: () => el("li", { class: "aside" }, "Loading the messages…") });
  if (room.loaded && (!room.whole || list.length < room.sorted.length) && list.length > 0) {
    items.push({ key: "older", sign: room.name, make: () => el("li", {}, button("older", "Older messages", () => actions.older(room))) });
  }
  if (room.loaded && list.length === 0) {
    const text = room.direct ? `Only you and ${room.name} can read what is written here.` : "Nothing has been said here yet. Begin!";
    items.push({ key: "empty", sign: text, make: () => el("li", { class: "empty" }, text) });
  }
  let before = null;
  const days = new Set();
  const notes = room.notes.slice(-5);
  const noted = (seq) => {
    for (const [i, n] of notes.entries()) if (n.after === seq) items.push({ key: `note ${seq} ${i}`, sign: n.text, make: () => el("li", { class: "note" }, n.text) });
  };
  if (!room.newest) noted(0);
  for (const m of list) {
    if (!before || dayOf(before.at) !== dayOf(m.at)) {
      const key = `day ${dayOf(m.at)}`;
      if (!days.has(key)) items.push({ key, sign: dayText(m.at), make: () => el("li", { class: "day" }, dayText(m.at)) });
      days.add(key);
    }
    items.push(item(m, !before || before.user !== m.user || m.at - before.at > 300000 || dayOf(before.at) !== dayOf(m.at), actions));
    if (m.seq) noted(m.seq);
    before = m;
  }
  if (room.behind) {
    const make = () => el("li", { class: "more" }, button("newer", "Newer messages", actions.newer), button("plain", "Go to the newest", actions.newest));
    items.push({ key: "newer", sign: "", make });
  }
  return items;
}

/** Items of what was found, each with its room. */
export function foundItems(found, rooms, actions) {
  if (found.list.length === 0) return [{ key: "none", sign: found.q, make: () => el("li", { class: "empty" }, found.error ?? "Nothing was found.") }];
  return found.list.map((m) => {
    const room = rooms.get(m.room);
    const where = room && (room.direct ? `messages with ${room.name}` : room.name);
    return { key: `found ${m.id}`, sign: where ?? "", make: () => message({ ...m, where }, true, actions) };
  });
}
