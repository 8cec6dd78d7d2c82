// Messages on their way to a room: one at a time, in order, each repeated with its ID until the server has taken it.

import { persist, newID } from "./api.js";

export class Outbox {
  #queue = [];
  #busy = false;
  #taken = 0; // number of the last message that the server took

  constructor(room, client, user, changed) {
    Object.assign(this, { room, client, user, changed });
  }

  /** Puts a message in and returns it as it is shown meanwhile. */
  send(text, file = "") {
    return this.#add({ id: newID(), text, file, at: Date.now() });
  }

  /**
   * Puts in a message that an earlier page, or another window, may or may not have sent.
   * @param {{id: string, text: string, file: string, at: number}} unsent
   */
  restore({ id, text, file, at }) {
    return this.#add({ id, text, file, at });
  }

  #add(content) {
    const m = { ...content, room: this.room, user: this.user, seq: 0, state: "sending" };
    this.#queue.push(m);
    this.changed(m);
    this.#work();
    return m;
  }

  get waiting() {
    return this.#queue.length;
  }

  /** Takes a refused message out. */
  drop(m) {
    this.#queue = this.#queue.filter((q) => q !== m);
    this.#work();
  }

  /** Goes on after the user has signed in again. */
  resume() {
    if (this.#queue[0]?.status === 401) this.again(this.#queue[0]);
  }

  /** Tries a refused message again. */
  again(m) {
    m.state = "sending";
    m.status = 0;
    this.changed(m);
    this.#work();
  }

  async #work() {
    if (this.#busy || this.#queue.length === 0 || this.#queue[0].state === "failed") return;
    this.#busy = true;
    const m = this.#queue[0];
    const n = this.#taken + 1;
    try {
      const { id, room, text, file } = m, { client } = this;
      const taken = await persist("POST", "/api/v4/posts", { id, room, text, file, client, n }, () => {
        m.state = "retrying";
        this.changed(m);
      });
      this.#taken = n;
      Object.assign(m, { client, n, seq: taken.seq, at: taken.at, state: "" });
      this.#queue.shift();
    } catch (e) {
      // IDs are random, so a conflict means that another page has stored this message with its own
      // number. This page's number goes to the next message.
      if (e.status === 409) {
        m.state = "";
        this.#queue.shift();
      } else {
        m.state = "failed";
        m.error = e.message;
        m.status = e.status;
      }
    }
    this.#busy = false;
    this.changed(m);
    this.#work();
  }
}
