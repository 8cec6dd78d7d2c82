// Paged lists from list.json.
import { messageOf } from "./actions.js";
import { button, el, onClick } from "./dom.js";
import { count, problem } from "./format.js";
import { request } from "./session.js";
import { nodeName } from "./status.js";

/** @typedef {{card: string, list: string} & Record<string, string | undefined>} Query */
/**
 * @typedef {object} Page
 * @property {Record<string, any>[]} rows each has the value of every node that reports it, by ID
 * @property {number} [total]
 * @property {string} [next]
 * @property {Record<string, string>} [missing] why a node's rows are missing, by ID
 */

/**
 * Reads a page.
 * @param {Query} query
 * @param {string} [method] POST for users' content
 * @returns {Promise<Page>}
 */
export async function readList(query, method = "GET") {
  const given = Object.entries(query).flatMap(([name, value]) => value ? [[name, value]] : []);
  const response = await request(`list.json?${new URLSearchParams(given)}`, method, {});
  return response.json();
}

/** @type {Map<string, List>} */
const lists = new Map();

/**
 * Returns the buttons that turn the pages of a list.
 * @param {string} name
 * @param {number} before how many pages precede this one
 * @param {boolean} more
 * @param {number} [total]
 */
export const paging = (name, before, more, total) => (before > 0 || more) && el("div", { class: "paging", "data-key": "paging" },
  el("span", { class: "dim" }, `${total ? `${count(total)} in all, ` : ""}page ${before + 1}`),
  button("Previous", { "data-previous": name, disabled: before === 0, "aria-label": `Previous page of ${name}` }),
  button("Next", { "data-next": name, disabled: !more, "aria-label": `Next page of ${name}` }));

/** A list with its current page. */
export class List {
  /** @type {Page | null} null before the first response */
  page = null;
  #failure = "";
  #requests = 0;
  /** @type {string[]} the cursor of each page after the first, up to the current one */
  #cursors = [];
  #find = "";
  #name;
  #query;
  #render;
  #method;

  /**
   * @param {string} name unique on the page
   * @param {() => Query} query
   * @param {() => void} render called after each response
   * @param {string} [method]
   */
  constructor(name, query, render, method = "GET") {
    this.#name = name;
    this.#query = query;
    this.#render = render;
    this.#method = method;
    lists.set(name, this);
  }

  /** The text in the list's search field. */
  get find() {
    return this.#find;
  }

  /** Forgets the page, and ignores the responses that are still to come. */
  reset() {
    this.page = null;
    this.#failure = "";
    this.#cursors = [];
    this.#requests++;
  }

  async load() {
    const number = ++this.#requests;
    try {
      const page = await readList({ ...this.#query(), find: this.#find, after: this.#cursors.at(-1) }, this.#method);
      if (number !== this.#requests) return;
      this.page = page;
      this.#failure = "";
    } catch (error) {
      if (number !== this.#requests) return;
      this.#failure = messageOf(error);
    }
    this.#render();
  }

  /** @param {string} text */
  search(text) {
    this.#find = text;
    this.#cursors = [];
    return this.load();
  }

  /** @param {boolean} forward */
  turn(forward) {
    const next = this.page?.next;
    if (!forward) this.#cursors.pop();
    else if (next && next !== this.#cursors.at(-1)) this.#cursors.push(next);
    return this.load();
  }

  /** @returns {any[]} the values of all rows, each with the ID of its node */
  get values() {
    return (this.page?.rows ?? []).flatMap((row) => Object.entries(row).map(([node, value]) => ({ ...value, node })));
  }

  /** Returns the search field. */
  searchField() {
    const label = `Find ${this.#name}`;
    return el("input", {
      type: "search", "data-find": this.#name, value: this.#find, placeholder: label, "aria-label": label,
      autocomplete: "off", autocapitalize: "off",
    });
  }

  /** Returns the reasons why rows may be missing. */
  problems() {
    const missing = Object.entries(this.page?.missing ?? {})
      .map(([id, why]) => problem({ level: "amber", text: `${nodeName(id)} is left out: ${why}` }));
    return this.#failure ? [problem({ level: "red", text: this.#failure })] : missing;
  }

  /**
   * Returns the page with its problems and buttons.
   * @param {string} empty the text for a list without rows
   * @param {() => Node} content renders the rows
   */
  view(empty, content) {
    const { page } = this;
    const problems = this.problems();
    return el("div", { "data-key": this.#name }, ...problems,
      page?.rows.length ? content() : problems.length === 0 && el("p", { class: "dim" }, page ? empty : "Loading …"),
      paging(this.#name, this.#cursors.length, !!page?.next, page?.total));
  }
}

/** @param {(List | false)[]} some */
export async function loadAll(some) {
  await Promise.all(some.map((list) => list && list.load()));
}

onClick("button[data-next]", ({ dataset }) => lists.get(dataset.next ?? "")?.turn(true));
onClick("button[data-previous]", ({ dataset }) => lists.get(dataset.previous ?? "")?.turn(false));

let typing = 0;
document.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement && target.dataset.find)) return;
  const list = lists.get(target.dataset.find);
  clearTimeout(typing);
  typing = setTimeout(() => list?.search(target.value), 250);
});
