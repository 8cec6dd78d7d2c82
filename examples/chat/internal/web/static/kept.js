// Keeps what a user has written and not sent in the browser's storage, so that it survives a reload.
//
// A draft belongs to one window, and is in sessionStorage. An unsent message must also survive the
// closing of its window, so it is in localStorage, under a key of its own. Any window of the user
// may send it from there, because the server stores an ID only once.
//
// A browser may refuse any access to its storage. The page then works from memory.

/** @typedef {"localStorage" | "sessionStorage"} Area */
/** @typedef {{id: string, room: string, text: string, file: string, at: number}} Unsent */

/**
 * @param {Area} area
 * @param {string} key
 */
export function read(area, key) {
  try {
    return globalThis[area].getItem(key) ?? "";
  } catch {
    return "";
  }
}

/**
 * Stores a value, or removes it if it is empty. It reports whether the storage has done so.
 * @param {Area} area
 * @param {string} key
 * @param {string} value
 */
export function write(area, key, value) {
  try {
    globalThis[area].removeItem(key); // If the new value does not fit, the old one must not return.
    if (value) globalThis[area].setItem(key, value);
    return true;
  } catch {
    return false;
  }
}

/**
 * @param {Area} area
 * @param {string} prefix
 */
function keys(area, prefix) {
  try {
    return Object.keys(globalThis[area]).filter((key) => key.startsWith(prefix));
  } catch {
    return [];
  }
}

/**
 * Returns a stored message, or nothing if the text is not one.
 * @param {string} stored
 * @returns {(Unsent & {order: number})[]}
 */
function parse(stored) {
  try {
    const { id, room, text, file, at, order } = JSON.parse(stored);
    const hasTexts = [id, room, text, file].every((value) => typeof value === "string");
    const hasTime = typeof at === "number" && !Number.isNaN(new Date(at).getTime());
    return hasTexts && hasTime ? [{ id, room, text, file, at, order }] : [];
  } catch {
    return [];
  }
}

export class Kept {
  #prefix;
  #order = 0;
  /** @type {Set<string>} the keys of what is only in memory */
  #refused = new Set();

  /** @param {string} userID A name would not do, because a new account may take a deleted one's. */
  constructor(userID) {
    this.#prefix = `nines-chat/${userID}/`;
  }

  /** Whether the storage has refused something that is still unsent. */
  get incomplete() {
    return this.#refused.size > 0;
  }

  /** Reports whether all that was written is stored, and the storage takes more. */
  works() {
    const key = `${this.#prefix}probe`;
    const takesMore = write("localStorage", key, "x".repeat(1000)) && write("localStorage", key, "");
    return takesMore && !this.incomplete;
  }

  /** @param {string} room */
  draft(room) {
    return read("sessionStorage", `${this.#prefix}draft/${room}`);
  }

  /**
   * @param {string} room
   * @param {string} text
   */
  setDraft(room, text) {
    this.#write("sessionStorage", `draft/${room}`, text);
  }

  /**
   * Returns the unsent messages to a room, oldest first.
   * @param {string} room
   * @returns {Unsent[]}
   */
  unsent(room) {
    return keys("localStorage", `${this.#prefix}unsent/${room}/`)
      .flatMap((key) => parse(read("localStorage", key)))
      .sort((a, b) => a.at - b.at || a.order - b.order);
  }

  /** @param {Unsent} message */
  add({ id, room, text, file, at }) {
    const stored = JSON.stringify({ id, room, text, file, at, order: this.#order++ });
    this.#write("localStorage", `unsent/${room}/${id}`, stored);
  }

  /** @param {Unsent} message */
  remove({ id, room }) {
    this.#write("localStorage", `unsent/${room}/${id}`, "");
  }

  /** Removes the user's unsent messages and this window's drafts. */
  clear() {
    for (const area of /** @type {Area[]} */ (["localStorage", "sessionStorage"])) {
      for (const key of keys(area, this.#prefix)) write(area, key, "");
    }
  }

  /**
   * @param {Area} area
   * @param {string} key
   * @param {string} value
   */
  #write(area, key, value) {
    if (write(area, this.#prefix + key, value) || !value) this.#refused.delete(key);
    else this.#refused.add(key);
  }
}
