// Run by go test: node --test, with the hubs and their control in the environment.
import { test } from "node:test";
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { connect, Cursor, pause } from "./client.js";

const { HUBS, CONTROL } = process.env;
const control = async (path) => {
  const r = await fetch(CONTROL + path);
  assert.equal(r.status, 200, await r.text());
};
const until = async (what, ok) => {
  for (const end = Date.now() + 60000; Date.now() < end; await new Promise((r) => setTimeout(r, 5)))
    if (ok()) return;
  assert.fail(what);
};

test("resumes on another node: everything once, in order, no gap", { skip: !HUBS }, async () => {
  const ids = [], gaps = [], states = [];
  let node;
  const c = connect(HUBS.split(","), {
    topics: ["js"], minRetry: 20, maxRetry: 200,
    onmessage: (m) => ids.push(m.id), ongap: (g) => gaps.push(g), onstate: (s) => states.push(s), onhello: (h) => (node = h.node),
  });
  const want = [];
  const publish = async (from, n) => {
    await control(`/publish?from=${from}&n=${n}`);
    for (let i = from; i < from + n; i++) want.push(`m${i}`);
  };
  await until("subscribed", () => c.stats.fresh === 1);
  await publish(0, 20);
  await until("first messages", () => ids.length >= 20);
  await control("/drop"); // every socket is cut
  await publish(20, 20);
  await until("messages after the cut", () => ids.length >= 40);
  await control(`/kill?node=${node}`);
  await publish(40, 20);
  await until("messages after the death of the node", () => ids.length >= 60);
  assert.deepEqual(ids, want);
  assert.deepEqual(gaps, []);
  assert.ok(c.stats.resumed >= 2, JSON.stringify(c.stats));
  assert.ok(states.includes("connected"));

  // A page that stored its cursors goes on where it was.
  const cursors = c.cursors();
  c.close();
  assert.equal(c.state, "closed");
  await publish(60, 5);
  const late = [];
  const d = connect(HUBS.split(","), { cursors, minRetry: 20, maxRetry: 200, onmessage: (m) => late.push(m.id) });
  await until("messages for the stored cursor", () => late.length >= 5);
  assert.deepEqual(late, want.slice(60));

  // What the server does not take.
  await assert.rejects(d.publish("js", { no: 1 }), /not allowed/);
  // What it does.
  d.subscribe("echo", (m) => late.push(m.data));
  await until("echo subscribed", () => d.stats.fresh === 1);
  await d.publish("echo", { "ä\u2028": [1, "x"] });
  await until("echo", () => late.length >= 6);
  assert.deepEqual(late[5], { "ä\u2028": [1, "x"] });
  d.close();
});

test("a refused client does not come back", { skip: !HUBS }, async () => {
  const states = [];
  const c = connect(HUBS.split(","), { topics: ["js"], minRetry: 5, maxRetry: 20, onstate: (s, d) => states.push([s, d?.code]) });
  await until("connected", () => c.stats.connects === 1);
  await control("/revoke");
  await until("closed", () => c.state === "closed");
  assert.deepEqual(states.at(-1), ["closed", 4003]);
});

test("pauses double and are cut short at random", () => {
  assert.equal(pause(1, 3000, 300000, () => 1), 3000);
  assert.equal(pause(4, 3000, 300000, () => 0.5), 12000);
  assert.equal(pause(40, 3000, 300000, () => 1), 300000);
});

test("cursors that are none", () => {
  for (const s of ["x", "1|", "2|1.A:1||", "1|1.A:-1||", "1|1.A:1||%zz", "1|1.A:1|" + "1.A:1,".repeat(8) + "1.A:1|", "1|1.a b:1||", "1|1A:1||"])
    assert.throws(() => Cursor.parse(s), undefined, s);
  const c = Cursor.parse("1|2.%3A:7|2.%3A:7,1.A:3|id%7C");
  assert.equal(c.last, "id|");
  assert.equal(c.toString(), "1|2.%3A:7|2.%3A:7,1.A:3|id%7C");
});

const vectors = JSON.parse(readFileSync(new URL("../internal/cursor/testdata/vectors.json", import.meta.url)));

test("the rule of the Go package cursor", () => {
  const position = (text) => {
    const i = text.lastIndexOf(":");
    return { epoch: text.slice(0, i), offset: Number(text.slice(i + 1)) };
  };
  assert.ok(vectors.stories.length > 0);
  for (const story of vectors.stories) {
    const c = Cursor.parse(story.cursor);
    assert.equal(c.toString(), story.cursor, story.name);
    for (const [i, step] of story.steps.entries()) {
      const what = `${story.name}, step ${i}`;
      if (step.start) c.start(position(step.start));
      else assert.equal(c.take(position(step.at), !!step.gap, step.id ?? ""), step.hole ? "hole" : step.show ? "show" : "old", what);
      assert.equal(c.toString(), step.cursor, what);
    }
  }
});

test("what the Go package cursor refuses", () => {
  assert.ok(vectors.malformed.length > 0);
  for (const { why, text } of vectors.malformed) assert.throws(() => Cursor.parse(text), undefined, why);
});

// A hub by hand: each socket greets, and keeps what it was asked last.
const byHand = (opened) => class {
  readyState = 1;
  bufferedAmount = 0;
  constructor() {
    opened(this);
    queueMicrotask(() => { this.onopen?.({}); this.say({ type: "hello", conn: "1", node: "A" }); });
  }
  say(f) { this.onmessage?.({ data: JSON.stringify(f) }); }
  send(raw) { this.asked = JSON.parse(raw); }
  close() {}
};

test("what was published again behind a gap is shown once", async () => {
  let socket;
  const Script = byHand((s) => (socket = s));
  const ids = [];
  const c = connect("ws://hub.test/", { topics: ["t"], WebSocket: Script, onmessage: (m) => ids.push(m.id) });
  await until("asked", () => socket.asked);
  socket.say({ type: "subscribed", topic: "t", ref: socket.asked.ref, kind: "fresh", epoch: "1.A" });
  socket.say({ type: "message", topic: "t", epoch: "1.A", offset: 1, id: "a", data: 1 });
  socket.say({ type: "gap", topic: "t", epoch: "2.B", offset: 0, filled: true });
  socket.say({ type: "fill", topic: "t", id: "b", data: 1 });
  socket.say({ type: "message", topic: "t", epoch: "2.B", offset: 1, id: "a", data: 1 });
  socket.say({ type: "message", topic: "t", epoch: "2.B", offset: 2, id: "b", data: 1 });
  socket.say({ type: "message", topic: "t", epoch: "2.B", offset: 3, id: "c", data: 1 });
  c.close();
  assert.deepEqual(ids, ["a", "b", "c"]);
  assert.equal(c.stats.duplicates, 2);
});

test("asks again for a topic while the hub cannot tell", async () => {
  let socket;
  const denied = [];
  const c = connect("ws://hub.test/", { topics: ["t", "u"], minRetry: 5, maxRetry: 10, WebSocket: byHand((s) => (socket = s)), ondenied: (t) => denied.push(t) });
  await until("asked", () => socket.asked);
  let ref = socket.asked.ref;
  socket.say({ type: "denied", topic: "u", ref, code: "forbidden", error: "no" });
  for (let i = 0; i < 3; i++) {
    socket.say({ type: "denied", topic: "t", ref, code: "failed", error: "failed" });
    await until("asked again", () => socket.asked.ref > ref);
    assert.deepEqual(socket.asked.topics, { t: "" });
    ref = socket.asked.ref;
  }
  socket.say({ type: "subscribed", topic: "t", ref, kind: "fresh", epoch: "1.A" });
  assert.equal(c.stats.fresh, 1);
  assert.deepEqual(denied, ["u"]);
  socket.say({ type: "denied", topic: "t", code: "forbidden", error: "no longer" });
  assert.deepEqual(denied, ["u", "t"]);
  c.close();
});

test("tells of another configuration, and of nothing else that a hello changes", async () => {
  let socket;
  const told = [];
  const c = connect("ws://hub.test/", { topics: ["t"], WebSocket: byHand((s) => (socket = s)), onconfig: (...args) => told.push(args) });
  await until("asked", () => socket.asked);
  for (const [i, config] of ["a", "a", "b", "b"].entries()) socket.say({ type: "hello", conn: `c${i}`, node: `n${i}`, version: `v${i}`, config });
  c.close();
  assert.deepEqual(told, [["b", "a"]]);
});

/** Returns a connected client on a scripted socket, and the frames that it sends. */
async function scripted(t, options) {
  const rig = { sent: [], sockets: 0 };
  class Socket extends byHand((s) => ((rig.socket = s), rig.sockets++)) {
    send(raw) { rig.sent.push(JSON.parse(raw)); }
  }
  rig.client = connect("ws://127.0.0.1/", { WebSocket: Socket, minRetry: 1, fetch: () => Promise.reject(new Error("offline")), ...options });
  t.after(() => rig.client.close());
  rig.say = (f) => rig.socket.say({ topic: "t", epoch: "1.A", ...f });
  rig.accept = async (f) => {
    await tick();
    rig.say({ type: "subscribed", kind: "fresh", ref: rig.sent.at(-1).ref, ...f });
  };
  await rig.client.ready();
  return rig;
}

const tick = () => new Promise((resolve) => setImmediate(resolve));

test("a topic has several listeners and ends with the last", async (t) => {
  const { client, sent, say, accept } = await scripted(t);
  const got = [];
  const a = (m) => got.push(`a${m.offset}`);
  client.subscribe("t", a)(); // as under StrictMode
  const stops = [client.subscribe("t", a), client.subscribe("t", a)];
  await accept();
  stops.push(client.subscribe("t", { onmessage: (m) => got.push(`b${m.offset}`), onsubscribed: (s) => got.push(s.kind) }));
  await tick();
  for (const [i, stop] of stops.entries()) {
    say({ type: "message", offset: i + 1, id: `m${i}`, data: 0 });
    stop();
    stop();
    await tick();
  }
  assert.deepEqual(got, ["fresh", "a1", "b1", "a2", "b2", "b3"]);
  assert.deepEqual(sent.map((f) => f.type), ["subscribe", "unsubscribe"]);
});

test("subscriptions share frames that fit the limit, and precede a publish", async (t) => {
  const { client, sent } = await scripted(t);
  const names = ["__proto__", ...Array.from({ length: 300 }, (_, i) => "\u0001é".repeat(30) + i)];
  for (const name of names) client.subscribe(name);
  client.publish("t", 1).catch(() => {});
  assert.equal(sent.pop().type, "publish");
  assert.deepEqual(sent.flatMap((f) => Object.keys(f.topics)), names);
  assert.equal(sent.length, 3);
  for (const f of sent) assert.ok(Buffer.byteLength(JSON.stringify(f)) <= 32768);
  await assert.rejects(client.publish("t", "x".repeat(40000)), { code: "too_large" });
});

test("an exception in any callback is reported and changes nothing", async (t) => {
  const errors = (globalThis.reportError = t.mock.fn());
  const fail = () => assert.fail("of the page");
  const rig = await scripted(t, { onstate: fail, onhello: fail, onframe: fail, onsubscribed: fail, onmessage: fail });
  t.after(() => delete globalThis.reportError); // after the client has closed
  const got = [];
  rig.client.subscribe("t", fail);
  rig.client.subscribe("t", (m) => got.push(m.id));
  await rig.accept();
  rig.say({ type: "message", offset: 1, id: "a", data: 0 });
  rig.socket.onclose({ code: 1006 });
  await rig.client.ready();
  assert.deepEqual([got, rig.sockets], [["a"], 2]);
  assert.ok(errors.mock.callCount() >= 5);
});

test("callbacks can use the client, and undefined options are defaults", async (t) => {
  const states = [];
  const options = { minRetry: undefined, onmessage: undefined, onstate: (s, d) => states.push([client.state, d?.wait >= 0]) };
  let socket;
  const client = connect("ws://127.0.0.1/", { WebSocket: byHand((s) => (socket = s)), ...options });
  t.after(() => client.close());
  await client.ready();
  socket.onclose({ code: 1006 });
  assert.deepEqual(states, [["connecting", false], ["connected", false], ["waiting", true]]);
  assert.throws(() => connect("ws://127.0.0.1/", { maxRetry: "5s" }), /maxRetry is 5s/);
});

test("a tab that becomes visible reconnects at once", async (t) => {
  globalThis.document = Object.assign(new EventTarget(), { visibilityState: "visible" });
  t.after(() => delete globalThis.document);
  const rig = await scripted(t);
  rig.say({ type: "bye", retry: 3600000 });
  rig.socket.onclose({ code: 1012 });
  document.dispatchEvent(new Event("visibilitychange"));
  assert.equal(rig.sockets, 2);
});

test("a connection lost among the fills resumes before the gap", async (t) => {
  const rig = await scripted(t, { cursors: { t: "1|1.A:1|1.A:1|a" } });
  await rig.accept({ kind: "gap", epoch: "2.B", offset: 9, filled: true, fills: 2 });
  rig.say({ type: "fill", id: "b", data: 0 });
  rig.socket.onclose({ code: 1006 });
  await rig.client.ready();
  assert.deepEqual(rig.sent.at(-1).topics, { t: "1|1.A:1|1.A:1|b" });
  await rig.accept({ kind: "gap", epoch: "2.B", offset: 9, filled: true, fills: 1 });
  rig.say({ type: "fill", id: "c", data: 0 });
  assert.deepEqual(rig.client.cursors(), { t: "1|2.B:9|1.A:1|c" });
});

test("a request ends with an error frame, its timeout, its signal or the connection", async (t) => {
  const { client, sent, say, socket } = await scripted(t);
  const unknown = client.request("m");
  say({ type: "error", ref: sent.at(-1).ref, code: "unknown_type", error: "unknown" });
  await assert.rejects(unknown, { code: "unknown_type" });
  await assert.rejects(client.request("m", 1, { timeout: 1 }), { code: "timeout" });
  await assert.rejects(client.request("m", 1, { signal: AbortSignal.abort() }), { name: "AbortError" });
  const lost = client.request("m");
  socket.onclose({ code: 4003, reason: "revoked" });
  await assert.rejects(lost, { code: "connection_lost" });
  await assert.rejects(client.request("m"), { code: "closed", message: /revoked/ });
});

test("an ID that is used again is dropped only as the repeat of a gap", async (t) => {
  let now = Date.now(), offset = 0;
  const got = [];
  const { say, accept } = await scripted(t, { topics: ["t"], silence: 1e9, onmessage: (m) => got.push(m.data) });
  t.mock.method(Date, "now", () => now);
  await accept();
  const message = (id, data) => say({ type: "message", offset: ++offset, id, data });
  for (const id of ["a", "b", "c", "d"]) message(id, id);
  say({ type: "gap", reason: "ring_overrun", offset, filled: true, fills: 2 });
  say({ type: "fill", id: "a", data: "a" }); // dropped
  say({ type: "fill", id: "a", data: "a2" });
  message("a", "a3");
  message("b", "b");
  say({ type: "gap", reason: "epoch_changed", offset });
  message("c", "retry"); // dropped
  message("c", "c");
  now += 7 * 60000;
  message("d", "d");
  assert.deepEqual(got, ["a", "b", "c", "d", "a2", "a3", "b", "c", "d"]);
});

for (const [count, repeated] of [[512, 0], [513, 513]]) {
  test(`of ${count} messages that are published again after a gap, ${repeated} arrive twice`, async (t) => {
    let offset = 0, delivered = 0;
    const { say, accept } = await scripted(t, { topics: ["t"], onmessage: () => delivered++ });
    const publishAll = () => {
      for (let i = 0; i < count; i++) say({ type: "message", offset: ++offset, id: `m${i}`, data: i });
    };
    await accept();
    publishAll();
    say({ type: "gap", reason: "epoch_changed", offset });
    publishAll();
    assert.equal(delivered, count + repeated);
  });
}

test("a subscription starts where the server's did, on the next connection", async (t) => {
  const got = [], rig = await scripted(t);
  rig.client.subscribe("t", { onmessage: (m) => got.push(m.id), onsubscribed: (s) => got.push(s.kind) });
  await tick();
  rig.say({ type: "subscribed", kind: "fresh", offset: 5, start: "s" });
  rig.say({ type: "message", offset: 6, id: "welcome", data: 0 });
  rig.socket.onclose({ code: 1006 });
  await rig.client.ready();
  await rig.accept({ kind: "resumed", offset: 5 });
  assert.deepEqual(rig.sent.at(-1).topics, { t: "1|1.A:5||s" });
  rig.say({ type: "message", offset: 6, id: "welcome", data: 0 });
  assert.deepEqual(got, ["fresh", "welcome"]);
});

test("the first listener of a server's subscription gets what no callback has received", async (t) => {
  for (const [options, cursor, want] of [[{}, "", "1|1.A:5||"], [{}, "1|1.A:2||", "1|1.A:2||"], [{ onmessage() {} }, "", undefined]]) {
    const { client, sent, say } = await scripted(t, options);
    say({ type: "subscribed", kind: "fresh", offset: 5 });
    say({ type: "message", offset: 6, id: "welcome", data: 0 });
    client.subscribe("t", () => {}, cursor);
    client.subscribe("t", () => {});
    await tick();
    assert.deepEqual(sent.map((f) => f.topics.t), want ? [want] : []);
  }
});

test("a tab that wakes or a device that has slept replaces a socket without a pong", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval"] });
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  const pass = (ms) => {
    for (; ms > 0; ms -= 100) (now += 100), t.mock.timers.tick(100);
  };
  globalThis.document = Object.assign(new EventTarget(), { visibilityState: "visible" });
  t.after(() => delete globalThis.document);
  const rig = await scripted(t);
  document.dispatchEvent(new Event("visibilitychange"));
  rig.say({ type: "pong" });
  pass(5000);
  assert.deepEqual([rig.sent, rig.sockets], [[{ type: "ping" }], 1]);

  document.dispatchEvent(new Event("resume"));
  pass(100);
  rig.say({ type: "ping" }); // buffered while the tab was frozen
  pass(4000);
  assert.equal(rig.sockets, 2);

  await rig.client.ready();
  now += 20000; // asleep
  pass(5000);
  assert.equal(rig.sockets, 3);
});

test("calls beyond the hub's queue wait in order, but not for a refresh or close", async (t) => {
  const { client, sent, say } = await scripted(t);
  say({ type: "hello", limits: { frame: 1000, queue: 700 } });
  for (const n of [1, 2, 3, 4]) client.publish("t", n).catch(() => {});
  client.refresh().catch(() => {});
  await tick();
  say({ type: "done", ref: sent[0].ref });
  assert.deepEqual(sent.map((f) => f.data ?? f.type), [1, 2, "refresh", 3]);
  client.close();
  assert.equal(sent.at(-1).data, 4);
});

/** Returns a client with the live topic "t", and the socket of an imitated hub. */
async function withLiveTopic(t, options) {
  let socket;
  const client = connect("ws://hub.test/", { topics: ["t"], WebSocket: byHand((s) => (socket = s)), ...options });
  t.after(() => client.close());

  await until("asked", () => socket.asked);
  socket.say({ type: "subscribed", topic: "t", ref: socket.asked.ref, kind: "fresh", epoch: "1.A", offset: 3 });
  return { client, socket };
}

test("pages of history and live messages join without a repeat", async (t) => {
  const { client, socket } = await withLiveTopic(t);
  const say = (type, offset, more) => socket.say({ type, topic: "t", ref: socket.asked.ref, epoch: "1.A", offset, id: `m${offset}`, more });
  const got = [];
  client.subscribe("t", (m) => got.push(m.offset), "1|1.A:1||");

  await until("first page", () => socket.asked.after?.offset === 1);
  say("message", 4);
  say("item", 2);
  say("done", 2, true);

  await until("second page", () => socket.asked.after?.offset === 2);
  for (const offset of [3, 4, 5]) say("item", offset);
  say("done", 5);
  await until("replayed", () => got.length > 0);
  for (const offset of [5, 6]) say("message", offset);
  assert.deepEqual(got, [2, 3, 4, 5, 6]);
});

for (const [name, start, want] of [["its own start", { last: 1 }, [3, 4]], ["no start", "", [4]]]) {
  test(`a listener with ${name} gets nothing of another's, which spans a failover`, async (t) => {
    let socket;
    const client = connect("ws://hub.test/", { WebSocket: byHand((s) => (socket = s)) });
    t.after(() => client.close());
    const got = [];
    client.subscribe("t", () => {}, "1|1.A:0||");
    client.subscribe("t", { onmessage: (m) => got.push(m.offset), onsubscribed: (s) => got.push(s.kind) }, start);

    await until("asked", () => socket.asked);
    const say = (type, epoch, offset) => socket.say({ type, topic: "t", ref: socket.asked.ref, kind: "resumed", epoch, offset, id: `m${offset}` });
    say("subscribed", "1.A", 0);
    say("message", "1.A", 1);
    say("message", "2.B", 2);
    say("message", "2.B", 3);

    await until("a read or a message", () => socket.asked.type === "history" || got.length > 0);
    say("item", "2.B", 3);
    say("done", "2.B", 3);
    await until("subscribed", () => got.length > 0);
    say("message", "2.B", 4);
    assert.deepEqual(got, ["fresh", ...want]);
  });
}

test("a start that cannot be read is a gap, and later messages arrive", async (t) => {
  const got = [];
  const { client, socket } = await withLiveTopic(t, { ongap: (g) => got.push(g.filled) });
  client.subscribe("t", (m) => got.push(m.offset), { last: 2 });

  await until("asked", () => socket.asked.type === "history");
  socket.say({ type: "message", topic: "t", epoch: "1.A", offset: 4, id: "m4" });
  socket.say({ type: "done", ref: socket.asked.ref, code: "failed" });
  await until("told", () => got.length > 0);
  assert.deepEqual(got, [false, 4]);
});

test("a later listener gets the users, or the count of a large topic", { timeout: 60000 }, async (t) => {
  const { client, socket } = await withLiveTopic(t);
  const join = () => new Promise((resolve) => client.subscribe("t", { onpresence: (p) => resolve([p.full, p.users, p.count]) }));
  socket.say({ type: "presence", topic: "t", full: true, users: ["ann", "bob"], count: 2 });
  socket.say({ type: "presence", topic: "t", join: ["cy"], leave: ["ann"], count: 2 });
  assert.deepEqual(await join(), [true, ["bob", "cy"], 2]);

  socket.say({ type: "presence", topic: "t", count: 5000 });
  assert.deepEqual(await join(), [false, [], 5000]);
});

test("an offline page keeps its socket only if that responds", async (t) => {
  const page = new EventTarget();
  globalThis.addEventListener = page.addEventListener.bind(page);
  t.after(() => delete globalThis.addEventListener);
  const states = [];
  const { socket } = await withLiveTopic(t, { onstate: (s) => states.push(s) });

  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const responds of [true, false]) {
    page.dispatchEvent(new Event("offline"));
    if (responds) socket.say({ type: "pong" });
    now += 3000;
    t.mock.timers.tick(3000);
    assert.equal(states.includes("waiting"), !responds);
  }
});
