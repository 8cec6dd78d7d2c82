// Runs JavaScript clients for the scenarios in wsfanout/client. Each line of input is a command for
// one client, and each line of output is the result of a command or an event.
import { createInterface } from "node:readline";
import { connect } from "../client.js";

/** @type {Map<number, {live: import("../client.js").Client, page: EventTarget}>} */
const clients = new Map();
const print = (/** @type {object} */ line) => console.log(JSON.stringify(line));
const bytes = (/** @type {string | null} */ base64) => Buffer.from(base64 ?? "", "base64");
const messageOf = (/** @type {import("../client.js").Message} */ m) => ({ ID: m.id, Data: Buffer.from(m.bytes).toString("base64") });

/** @param {Record<string, any>} c */
function open(c) {
  const page = new EventTarget(), event = (/** @type {object} */ e) => print({ Client: c.Client, Event: e });
  globalThis.addEventListener = page.addEventListener.bind(page); // each client has its own page
  let tokens = 0;
  // The client's periodic check takes a stall of the machine for sleep, and sends a ping that no
  // scenario has asked for. Scenarios use the command "wake" instead.
  const { setInterval } = globalThis;
  globalThis.setInterval = (/** @type {() => void} */ fn) => setInterval(fn, 3600000);
  const live = connect(c.URL, {
    transport: c.Transport || "auto", minRetry: c.Retry, maxRetry: c.Retry, token: () => String(++tokens),
    onmessage: (m) => event({ Kind: "message", ...messageOf(m) }),
    onsubscribed: (s) => event({ Kind: "subscribed", ID: s.kind }),
    ondenied: () => event({ Kind: "denied" }),
    ongap: () => event({ Kind: "gap" }),
    onstate: (s, detail) => {
      if (s === "connected") event({ Kind: "connected", ID: live.transport });
      if (s === "waiting" && detail?.wait) event({ Kind: "backoff" });
    },
  });
  globalThis.setInterval = setInterval;
  clients.set(c.Client, { live, page });
  return live.ready();
}

/** @param {Record<string, any>} c */
async function run(c) {
  if (c.Op === "connect") return open(c);
  const { live, page } = clients.get(c.Client);
  switch (c.Op) {
    case "subscribe":
      return void live.subscribe(c.Name, undefined, { last: c.N });
    case "publish":
      return live.publish(c.Name, bytes(c.Data));
    case "request": {
      const reply = await live.request(c.Name, bytes(c.Data), { timeout: c.N || 600000 });
      return { Data: Buffer.from(reply ?? "").toString("base64") };
    }
    case "history": {
      const [before, after] = [c.Before, c.After].map((p) => p && { epoch: p.Epoch, offset: p.Offset });
      const { messages, ...rest } = await live.history(c.Name, { limit: c.N, before, after });
      return { Page: { Messages: messages.map(messageOf), ...rest } };
    }
    case "refresh":
      return live.refresh();
    case "wake": {
      // N replaces the timeout for the pong, whose timer is set during the event.
      const { setTimeout } = globalThis;
      if (c.N) globalThis.setTimeout = (/** @type {() => void} */ fn) => setTimeout(fn, c.N);
      page.dispatchEvent(new Event("online"));
      globalThis.setTimeout = setTimeout;
      return;
    }
    case "close":
      return live.close();
  }
}

createInterface({ input: process.stdin }).on("close", () => process.exit()).on("line", (line) => {
  const c = JSON.parse(line);
  run(c).then((result) => print({ Seq: c.Seq, ...result }), (e) => print({ Seq: c.Seq, Code: e.code ?? String(e) }));
});
