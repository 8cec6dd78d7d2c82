// One search: its request, and the lines that explain its result.

import { persist } from "./api.js";
import { el } from "./view.js";

const MAX_HITS = 200; // the server gives no more
const HINT = "Search for the beginnings of words: “pic” finds “picnic”. In text without spaces, such as " +
  "Japanese, search for what follows a space or a punctuation mark.";

export class Search {
  /** @type {object[]} the messages that were found, newest first */
  list = [];
  #status = "Searching…";

  /**
   * Starts a search, and repeats it until a server has responded or the user has left it.
   * @param {string} q
   * @param {() => void} changed
   * @param {() => boolean} isOpen
   */
  constructor(q, changed, isOpen) {
    this.q = q;
    const stalled = (/** @type {unknown} */ error = null) => {
      if (!isOpen()) throw error; // A search that is too slow would load the database forever.
      this.#status = "No server responds just now. Trying again…";
      changed();
    };
    const path = `/api/v4/search?q=${encodeURIComponent(q)}&limit=${MAX_HITS}`;
    persist("GET", path, undefined, stalled).then((list) => {
      this.list = list;
      this.#status = "";
    }, (error) => {
      this.#status = `The search failed: ${error.message}`;
    }).then(changed);
  }

  /**
   * Returns the items for reconcile.
   * @param {() => object[]} hits returns the items of the messages that were found
   */
  items(hits) {
    if (this.#status) return [line("status", "empty", this.#status)];

    const isCut = this.list.length === MAX_HITS;
    const cut = `The search stops at the newest ${MAX_HITS} messages. Add a word to find older ones.`;
    return [...isCut ? [line("cut", "note", cut)] : [], ...hits(), line("hint", "aside", HINT)];
  }
}

/**
 * @param {string} key
 * @param {string} kind
 * @param {string} text
 */
function line(key, kind, text) {
  return { key: `search ${key}`, sign: text, make: () => el("li", { class: kind }, text) };
}
