// What this page knows of one room.

const KEEP = 2000; // messages beyond those in view
const REORDER = 60000; // ms by which the times of messages may contradict their numbers

export class Room {
  constructor({ id, name, direct = false }) {
    Object.assign(this, { id, name, direct });
    this.messages = new Map(); // by ID
    this.sorted = []; // by seq; those on their way last
    this.notes = []; // {after: seq, text}
    this.loaded = false; // history has been read
    this.whole = false; // up to its beginning
    this.show = 200; // newest messages in view
    this.live = false; // the socket brings its messages
    this.read = 0; // seq up to which this user has read, on any device
    this.last = 0; // seq of the newest message that is counted
    this.unread = 0; // messages of others after read
    this.draft = ""; // typed and not sent
    this.typing = new Map(); // user → when it ends
    this.here = []; // {username, away}
    this.present = 0; // how many there are
  }

  /** Takes what the server has counted, unless the socket has brought more since. */
  counted({ read, last, unread }) {
    this.read = Math.max(this.read, read);
    if (last < this.last) return;
    this.last = last;
    this.unread = unread;
  }

  /** Counts a message that the socket has brought. */
  count(m, me) {
    if (!m.seq || m.seq <= this.last) return;
    this.last = m.seq;
    if (m.user !== me && m.seq > this.read) this.unread++;
  }

  /** Notes that the user has read up to seq; reports false when what is left has to be counted by the server. */
  seen(seq) {
    this.read = Math.max(this.read, seq);
    if (this.read >= this.last) this.unread = 0;
    return this.unread === 0;
  }

  get topic() {
    return `room:${this.id}`;
  }

  /** Adds or completes a message; reports whether it is new. */
  add(m) {
    const old = this.messages.get(m.id);
    if (!old) {
      this.messages.set(m.id, m);
      this.#place(m);
      this.#trim();
      return true;
    }
    if (m !== old && m.seq && !old.seq) {
      Object.assign(old, m, { state: "" });
      this.settle(old);
    }
    return false;
  }

  remove(m) {
    this.messages.delete(m.id);
    const i = this.sorted.lastIndexOf(m);
    if (i >= 0) this.sorted.splice(i, 1);
  }

  /** Puts a message in its place after its seq has become known. */
  settle(m) {
    const i = this.sorted.lastIndexOf(m);
    if (i >= 0) this.sorted.splice(i, 1);
    this.#place(m);
  }

  // Mostly at the end or near it.
  #place(m) {
    if (m.seq) this.#makeWay(m.seq, m.at);
    let i = this.sorted.length;
    while (i > 0 && (rank(this.sorted[i - 1]) > rank(m) || (rank(this.sorted[i - 1]) === rank(m) && this.sorted[i - 1].at > m.at))) i--;
    this.sorted.splice(i, 0, m);
  }

  /**
   * A restored database gives out numbers again. Messages that are much older than a new one, but have
   * no lower number, are from before the restore: they move in front of it, and it counts as unread.
   * @param {number} seq
   * @param {number} at
   */
  #makeWay(seq, at) {
    let moved = false;
    for (let i = this.sorted.length - 1; i >= 0 && rank(this.sorted[i]) >= seq; i--) {
      const old = this.sorted[i];
      if (!old.seq || old.at > at - REORDER) continue;
      old.seq = seq - 0.5;
      moved = true;
    }
    if (!moved) return;
    this.sorted.sort((a, b) => rank(a) - rank(b));
    this.read = Math.min(this.read, seq - 1);
    this.last = Math.min(this.last, seq - 1);
  }

  #trim() {
    if (this.sorted.length < this.show + KEEP) return;
    for (const m of this.sorted.splice(0, KEEP / 2)) this.messages.delete(m.id);
    this.whole = false;
  }

  get newest() {
    for (let i = this.sorted.length - 1; i >= 0; i--) if (this.sorted[i].seq) return this.sorted[i].seq;
    return 0;
  }

  get oldest() {
    return Math.ceil(this.sorted.find((m) => m.seq)?.seq ?? 0);
  }
}

const rank = (m) => m.seq || Number.MAX_SAFE_INTEGER;
