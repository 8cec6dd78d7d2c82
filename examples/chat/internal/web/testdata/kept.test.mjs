// Kept on an imitation of a browser's storage. Run by web_test.go.
import assert from "node:assert/strict";
import { Kept } from "./kept.js";

class SmallStorage {
  getItem(key) {
    return this[key] ?? null;
  }

  setItem(key, value) {
    if (value.length > 2000) throw new Error("the storage is full");
    this[key] = value;
  }

  removeItem(key) {
    delete this[key];
  }
}
Object.defineProperties(globalThis, {
  localStorage: { value: new SmallStorage() },
  sessionStorage: { value: new SmallStorage() },
});

const kept = new Kept("u");
const message = (id, text = "text") => ({ id, room: "r", text, file: "", at: 1 });

// What does not fit is reported until it is gone, and leaves no older text behind.
kept.setDraft("r", "short");
assert.equal(kept.works(), true);
kept.setDraft("r", "x".repeat(2001));
assert.deepEqual([kept.works(), kept.draft("r")], [false, ""]);
kept.setDraft("r", "");
kept.add(message("long", "x".repeat(2001)));
assert.equal(kept.works(), false);
kept.remove(message("long"));
assert.equal(kept.works(), true);

// Messages of one millisecond keep their order, though a storage lists keys in any order.
for (const id of ["a", "b"]) kept.add(message(id));
const key = "nines-chat/u/unsent/r/a";
const stored = localStorage.getItem(key);
localStorage.removeItem(key);
localStorage.setItem(key, stored);
assert.deepEqual(kept.unsent("r").map((m) => m.id), ["a", "b"]);
assert.deepEqual(new Kept("other").unsent("r"), []);

// A damaged entry is skipped, or is a message that the page can draw.
for (let i = 0; i < stored.length; i++) {
  for (const insert of ["", "null", "e99", '"', "{", "[]", "-"]) {
    for (const rest of ["", stored.slice(i), stored.slice(i + 1)]) {
      localStorage.setItem(key, stored.slice(0, i) + insert + rest);
      const list = kept.unsent("r");
      assert.ok(list.some((m) => m.id === "b"));
      for (const m of list) assert.ok(typeof m.text === "string" && new Date(m.at).toISOString());
    }
  }
}
