// Keeps the reader's place in a list of messages while the list changes.

const AT_END = 2; // pixels; scroll positions are rounded
const NEAR_END = 80; // pixels; the end of a busy room moves away from a reader who scrolls to it

export class Scroller {
  #list;
  #top = 0; // the position that was last seen or set

  /**
   * @param {HTMLElement} list
   * @param {(atEnd: boolean) => void} moved is called when the user has scrolled
   */
  constructor(list, moved) {
    this.#list = list;
    list.addEventListener("scroll", () => {
      const step = list.scrollTop - this.#top;
      this.#top = list.scrollTop;
      if (step !== 0) moved(this.#below < (step > 0 ? NEAR_END : AT_END));
    });
  }

  get #below() {
    return this.#list.scrollHeight - this.#list.scrollTop - this.#list.clientHeight;
  }

  get atEnd() {
    return this.#below < AT_END;
  }

  /** @param {number} top */
  to(top) {
    this.#list.scrollTop = top;
    this.#top = this.#list.scrollTop;
  }

  toEnd() {
    this.to(this.#list.scrollHeight);
  }

  /** @param {string} key of a message */
  center(key) {
    this.find(key)?.scrollIntoView({ block: "center" });
    this.#top = this.#list.scrollTop;
  }

  /** @param {string} key of a message */
  find(key) {
    return this.#list.querySelector(`[data-key="${CSS.escape(key)}"]`);
  }

  /**
   * Changes the list, and leaves the first message in view where it is. It measures the bottom of
   * the message, because the sender's name above the text may come or go.
   * @param {() => void} change
   */
  keep(change) {
    const { top } = this.#list.getBoundingClientRect();
    const messages = [...this.#list.querySelectorAll(".msg")];
    const anchor = messages.find((message) => message.getBoundingClientRect().bottom > top);
    const before = anchor?.getBoundingClientRect().bottom ?? 0;
    change();

    const after = this.find(anchor?.getAttribute("data-key") ?? "")?.getBoundingClientRect().bottom;
    // Setting the position would interrupt smooth scrolling, so it is set only if it must be.
    if (after !== undefined && after !== before) this.to(this.#list.scrollTop + after - before);
    this.#top = this.#list.scrollTop;
  }
}
