// Timeline against an imitation of the history call. Run by web_test.go.
import assert from "node:assert/strict";
import { Ledger } from "./ledger.js";
import { Room } from "./room.js";
import { Timeline } from "./timeline.js";

// Responses are plain promises, so all work has ended at the next turn of the event loop.
const idle = () => new Promise(setImmediate);

// A room on a server, and a page that has opened it. Numbers have holes, as other rooms use them too.
async function open(count) {
  const all = [];
  const room = new Room({ id: "r", name: "R" });
  const ledger = new Ledger();
  const timeline = new Timeline(room, ledger, () => {});
  const store = (more) => Array.from({ length: more }, () => {
    const n = all.length + 1;
    all.push({ id: `m${n}`, room: "r", client: "c", n, seq: 3 * n, at: n });
    return { ...all.at(-1) };
  });
  const deliver = (more, filled = false) => store(more).forEach((m) => timeline.receive(m, filled));
  const shown = () => timeline.view.sorted.map((m) => m.n);

  globalThis.fetch = async (path) => {
    const { before, after, limit } = Object.fromEntries(new URL(path, "http://chat.test").searchParams);
    const list = after ? all.filter((m) => m.seq > after).slice(0, limit)
      : all.filter((m) => !before || m.seq < before).slice(-limit);
    return { ok: true, status: 200, json: async () => structuredClone(list) };
  };
  store(count);
  timeline.load();
  await idle();
  return { all, room, ledger, timeline, store, deliver, shown };
}

const range = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => first + i);

async function assertPagesToAll({ all, ledger, timeline, shown }) {
  timeline.follow(false);
  for (let i = 0; i < 1000 && !timeline.view.whole; i++) await timeline.older();
  for (let i = 0; i < 1000 && timeline.view.behind; i++) await timeline.newer();
  assert.deepEqual(shown(), range(1, all.length));
  assert.equal(ledger.lost, 0);
}

// A gap of up to 2,000 messages is read at once. After a larger one, a reader keeps the place.
for (const [missed, lost] of [[1800, 0], [2001, 1]]) {
  const page = await open(500);
  page.timeline.follow(false);
  page.room.add(page.store(missed).at(-1)); // The response to a post can precede the gap.
  page.timeline.gap(false);
  await idle();
  assert.deepEqual(page.shown(), range(301, lost ? 500 : 500 + missed));
  assert.equal(page.ledger.lost, lost);
  await assertPagesToAll(page);
}

// The page takes 1,000 messages below a reader, and pages to further ones.
{
  const page = await open(200);
  page.timeline.follow(false);
  page.deliver(1000);
  assert.equal(page.timeline.view.behind, false);
  page.deliver(1);
  assert.deepEqual(page.shown(), range(1, 1200));
  await assertPagesToAll(page);
}

// A note marks where messages were missed, once.
for (const filled of [true, false]) {
  const page = await open(5);
  for (const missed of [0, 2, 0]) {
    if (!filled) page.store(missed);
    page.timeline.gap(filled);
    page.timeline.gap(filled);
    if (filled) page.timeline.receive({ ...page.all[0] }, true);
    if (filled) page.deliver(missed, true);
    await idle();
  }
  assert.deepEqual(page.room.notes.map((note) => note.after), [15]);
}

// A hit does not open after the user has gone elsewhere.
{
  const page = await open(1000);
  const jump = page.timeline.jump({ ...page.all[9] });
  page.timeline.toEnd();
  assert.equal(await jump, false);
  assert.deepEqual(page.shown(), range(801, 1000));
}

// Paging says that it waits, because a proxy may hold the request in an outage.
for (const direction of ["older", "newer"]) {
  const { all, timeline } = await open(1000);
  await timeline.jump({ ...all[400] });
  const paging = timeline[direction]();
  assert.match(timeline.status, /^Loading/);
  await paging;
  assert.equal(timeline.status, "");
}

// After a restore, a message with a number below those on the page is shown.
{
  const page = await open(1000);
  page.timeline.receive({ id: "again", n: 0, seq: 30, at: 3_600_000 }, false);
  assert.equal(page.timeline.view.sorted.at(-1).id, "again");
}

// In any order of events, also overlapping ones, the page has no hole and paging reaches everything.
for (let seed = 1; seed <= Number(process.env.SEEDS ?? 25); seed++) {
  let state = seed;
  const below = (n) => (state = (state * 48271) % 2147483647) % n;
  const amount = () => [0, 1, 150, 199, 200, 201, 700, 2300][below(8)];
  const page = await open(1 + amount());
  const { all, timeline } = page;
  const events = [
    () => page.deliver(amount()),
    () => (page.store(amount()), timeline.gap(false)),
    () => timeline.follow(below(2) === 0),
    () => timeline.older(),
    () => timeline.newer(),
    () => timeline.jump({ ...all[below(all.length)] }),
    () => timeline.toEnd(),
  ];
  for (let step = 0; step < 8; step++) {
    for (let n = below(3); n >= 0; n--) events[below(events.length)]();
    await idle();
    const shown = page.shown();
    const last = timeline.view.behind ? shown.at(-1) : all.length;
    assert.ok(shown.length > 0 && shown.every((n, i) => n === last - shown.length + 1 + i), `seed ${seed}, step ${step}`);
  }
  await assertPagesToAll(page);
}
