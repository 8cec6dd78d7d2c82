// Chooses the messages of a room that are on the page, and reads them from the server.
//
// The page always shows one run of messages without a hole, from #from to #to. The room may hold
// other messages too, but nothing is assumed about those: paging always asks the server.

import { persist } from "./api.js";

/** @import { Room } from "./room.js" */
/**
 * @typedef {object} Message
 * @property {string} id
 * @property {string} room
 * @property {number} seq 0 until the server has stored the message
 */

const PAGE = 200; // messages in a response; the server gives no more
const MAX_CATCH_UP = 2000; // messages that are read after a gap without a click
const MAX_ARRIVED = 1000; // messages that are added below a reader who is further up

export class Timeline {
  /** Whether the end of the list is in view, so that old messages may leave the page. */
  following = true;
  /** Why the user has to wait, or "". */
  status = "";

  #room;
  #changed;
  #ledger;

  #from = 0; // 0 is the beginning of the room
  #to = Infinity; // Infinity includes what the socket brings
  #tail = 0; // the room has every message from this one on
  #size = PAGE; // how many messages stay on the page while it follows
  #arrived = 0; // messages since the page stopped following

  #received = 0; // the newest message that has no hole before it, unless #lostAfter is set
  #lostAfter = Infinity; // the last message before a gap that has not been read yet
  #fillAfter = Infinity; // the last message before a gap that the socket fills

  #catchUps = 0; // how many have begun; only the last one counts
  /** @type {object | null} the paging request whose response is still wanted */
  #paging = null;
  #markLoaded = () => {};
  #loaded = new Promise((resolve) => (this.#markLoaded = () => resolve(undefined)));

  /**
   * @param {Room & {id: string, name: string, direct: boolean}} room
   * @param {{note(m: Message): void}} ledger is given only messages that have no hole between them
   *   and the present, because it would count such a hole as lost
   * @param {() => void} changed
   */
  constructor(room, ledger, changed) {
    this.#room = room;
    this.#ledger = ledger;
    this.#changed = changed;
  }

  get #live() {
    return this.#to === Infinity;
  }

  /** The part of the room that is on the page, as roomItems takes it. */
  get view() {
    const { name, direct, loaded, notes, newest } = this.#room;
    /** @type {Message[]} */
    const all = this.#room.sorted;
    const sorted = all.filter(({ seq }) => (seq ? seq >= this.#from && seq <= this.#to : this.#live));
    const ends = { whole: this.#from === 0, behind: !this.#live };
    return { name, direct, loaded, notes, newest, sorted, show: Infinity, ...ends };
  }

  /** Reads the newest messages once. Call it when the room's subscription has started. */
  load() {
    if (this.#catchUps === 0) this.#catchUp();
  }

  /**
   * Takes a message from the socket.
   * @param {Message} m
   * @param {boolean} filled whether it belongs to a gap
   */
  receive(m, filled) {
    const room = this.#room;
    if (!this.following && this.#live && ++this.#arrived > MAX_ARRIVED) this.#to = this.#received;
    if (room.add(m) && filled && m.seq > this.#fillAfter) {
      this.#noteGap(this.#fillAfter);
      this.#fillAfter = Infinity;
    }

    // A restored database gives out lower numbers again.
    this.#received = Math.min(Math.max(this.#received, m.seq), room.newest);
    this.#from = Math.min(this.#from, room.newest);
    this.#tail = Math.min(this.#tail, room.newest);
    this.#slide();
  }

  /**
   * Handles a break in the room's subscription.
   * @param {boolean} filled whether the socket brings what was missed
   */
  gap(filled) {
    if (this.#catchUps === 0) return;
    if (filled) {
      this.#fillAfter = this.#room.loaded ? this.#received : Infinity;
      return;
    }
    // The room's newest message may be the user's own, which the server took after the hole.
    if (this.#room.loaded) this.#lostAfter = Math.min(this.#lostAfter, this.#received);
    this.#catchUp();
  }

  /** @param {boolean} atEnd whether the list is scrolled to its end */
  follow(atEnd) {
    this.following = atEnd && this.#live;
    if (this.following) this.#arrived = 0;
    this.#holdMessages();
  }

  /** Returns to the newest messages. */
  toEnd() {
    if (this.#paging) this.status = "";
    this.#paging = null;
    if (!this.#live) this.#from = this.#tail;
    this.#to = Infinity;
    this.#size = PAGE;
    this.follow(true);
    this.#slide();
  }

  /** Adds a page of messages at the top. */
  async older() {
    if (this.#paging || this.#from === 0) return;
    const before = Math.ceil(this.#from);
    const list = await this.#page(() => this.#read({ before }));
    if (!list || this.#from > before) return; // After a gap, the page may not adjoin the run.

    this.#from = Math.min(this.#from, startOf(list));
    this.#size += PAGE;
    if (this.#live) this.#joinPresent();
    this.#changed();
  }

  /** Adds a page of messages at the bottom. */
  async newer() {
    if (this.#paging || this.#live) return;
    const list = await this.#page(() => this.#read({ after: Math.floor(this.#to) }));
    if (!list) return;

    this.#extend(list);
    this.#changed();
  }

  /**
   * Puts a message and its neighbors on the page, and reports whether it has done so. It has not
   * if the user has gone elsewhere meanwhile.
   * @param {Message} m
   */
  async jump(m) {
    const list = await this.#page(async () => {
      await this.#loaded;
      const pages = [this.#read({ before: m.seq }), this.#read({ after: m.seq })];
      const [before, after] = await Promise.all(pages);
      return [...before, m, ...after];
    });
    if (!list) return false;

    const at = list.indexOf(m);
    this.follow(false);
    this.#from = startOf(list.slice(0, at));
    this.#to = m.seq;
    this.#size = 2 * PAGE;
    this.#extend(list.slice(at + 1));
    return true;
  }

  /** @param {Message[]} list the page that follows #to */
  #extend(list) {
    this.#to = list.at(-1)?.seq ?? this.#to;
    this.#size += PAGE;

    // A short page alone proves nothing, because a replica may trail.
    const reachesTail = this.#to >= this.#tail && this.#lostAfter === Infinity;
    if (list.length < PAGE && reachesTail) this.#joinPresent();
  }

  #joinPresent() {
    this.#to = Infinity;
    this.#tail = this.#from;
    this.#arrived = 0;
    for (const m of this.view.sorted) if (m.seq) this.#ledger.note(m);
  }

  /**
   * Runs a paging request, and adds its messages to the room. It returns null if the request has
   * failed or is no longer wanted.
   * @param {() => Promise<Message[]>} read
   */
  async #page(read) {
    const request = (this.#paging = {});
    this.#holdMessages();
    this.#report("Loading the messages…");
    const list = await read().catch((error) => this.#fail(error));
    if (request !== this.#paging) return null;

    for (const m of list ?? []) this.#room.add(m);
    this.#paging = null;
    return list;
  }

  /** Reads the newest messages, and after a gap all that the page may lack. */
  async #catchUp() {
    const room = this.#room;
    const turn = ++this.#catchUps;
    const needed = this.#live ? this.#from : this.#lostAfter;
    try {
      const { list, start } = await this.#readBack(0, room.loaded ? needed : Infinity, MAX_CATCH_UP);
      if (turn !== this.#catchUps) return;
      this.#takeNewest(list, start);

      // A gap can also leave holes between messages that did arrive.
      if (!this.#live) {
        const shown = await this.#readBack(Math.floor(this.#to) + 1, this.#from, Infinity);
        for (const m of shown.list) room.add(m);
        this.#changed();
      }
    } catch (error) {
      if (!room.loaded) this.#catchUps = 0;
      this.#fail(error);
    }
  }

  /**
   * @param {Message[]} list all messages from start on
   * @param {number} start
   */
  #takeNewest(list, start) {
    const room = this.#room;
    const lostAfter = this.#lostAfter;
    if (list.some((m) => m.seq > lostAfter && !room.messages.has(m.id))) this.#noteGap(lostAfter);
    room.show = Infinity;
    for (const m of list) {
      room.add(m);
      this.#ledger.note(m);
    }

    // A reader keeps the messages in view. If the list does not reach them, the reader pages to it.
    const keepsPlace = !this.following && room.loaded && lostAfter >= Math.max(this.#from, 1);
    if (this.#live && !keepsPlace) this.#from = start;
    else if (this.#live && start > this.#from) this.#to = lostAfter;

    this.#tail = start;
    this.#received = Math.max(this.#received, list.at(-1)?.seq ?? 0);
    this.#lostAfter = Infinity;
    room.loaded = true;
    this.#markLoaded();
    this.#holdMessages();
    this.#slide();
    this.#changed();
  }

  /**
   * Reads pages backward, at least one, until it has reached a message or has read enough.
   * @param {number} before 0 begins with the newest message
   * @param {number} needed
   * @param {number} max
   */
  async #readBack(before, needed, max) {
    /** @type {Message[]} */
    const list = [];
    let start = before;
    do {
      const page = await this.#read({ before: start });
      list.unshift(...page);
      start = startOf(page);
    } while (start > needed && list.length < max);
    return { list, start };
  }

  /**
   * @param {{before: number} | {after: number}} query
   * @returns {Promise<Message[]>}
   */
  async #read(query) {
    const [[side, seq]] = Object.entries(query);
    const room = encodeURIComponent(this.#room.id);
    const path = `/api/v4/rooms/${room}/messages?limit=${PAGE}${seq ? `&${side}=${seq}` : ""}`;
    const stalled = () => this.#report("The messages cannot be read just now. Trying again…");
    const list = await persist("GET", path, undefined, stalled);
    this.#report("");
    return list;
  }

  /** Takes the oldest messages off the page while the user is at the other end. */
  #slide() {
    const { sorted } = this.#room;
    if (!this.following || this.#paging || sorted.length <= this.#size) return;
    this.#from = Math.max(this.#from, sorted[sorted.length - this.#size].seq);
    this.#tail = this.#from;
  }

  /** Tells the room how many of its newest messages it must not forget. */
  #holdMessages() {
    this.#room.show = this.following && !this.#paging ? this.#size : Infinity;
  }

  /** @param {number} after */
  #noteGap(after) {
    const text = "The connection was lost here; what was missed follows.";
    const { notes } = this.#room;
    if (!notes.some((note) => note.after === after && note.text === text)) notes.push({ after, text });
  }

  /** @param {unknown} error */
  #fail(error) {
    this.#report(`The messages were not read: ${error instanceof Error ? error.message : error}`);
    return null;
  }

  /** @param {string} status */
  #report(status) {
    this.status = status;
    this.#changed();
  }
}

/**
 * Returns where a page that was read backward begins. A short page begins with the room.
 * @param {Message[]} page
 */
const startOf = (page) => (page.length < PAGE ? 0 : page[0].seq);
