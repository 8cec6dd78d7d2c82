// Reads, searches and writes in the chat's page while its server comes and goes. page_test.go starts
// it with the name of a scenario. Each line of its output is "stop", "start" or an SQL statement, as
// JSON, and it continues when a line comes back.
import { strict as assert } from "node:assert";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";
import { createInterface } from "node:readline";

const { CHROMIUM, CHAT, PLAYWRIGHT, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const replies = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const WIDE = { width: 1100, height: 640 };
const context = await browser.newContext({ viewport: WIDE, locale: "en-US" });
context.setDefaultTimeout(90_000);

async function command(text) {
  console.log(JSON.stringify(text));
  await replies.next();
}

const JUNE_2020 = 1592000000000;

// Stores the messages "line FIRST" to "line LAST" without publishing them.
const seed = (first, last, room = "lobby", at = JUNE_2020) => command(`
  WITH RECURSIVE c(n) AS (SELECT ${first} UNION ALL SELECT n+1 FROM c WHERE n<${last})
  INSERT INTO chat_messages (id, room, user_name, client, number, text, file, created_at)
  SELECT '${room}-'||n, '${room}', 'somebody.who.has.left', 'seed', n, 'line '||n, '', ${at}+n FROM c`);

const addRoom = (id, name) => command(`INSERT INTO chat_rooms (id, name, created_at) VALUES ('${id}', '${name}', 1)`);

async function newWindow() {
  const page = await context.newPage();
  page.on("pageerror", (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  page.on("dialog", (dialog) => dialog.accept());
  await page.goto(CHAT);
  return page;
}

const connected = (page) => page.locator("#lamp.on").waitFor();
const message = (page, text) => page.locator("#log .msg:not(.sending)", { hasText: new RegExp(`${text}$`) });
const button = (page, name) => page.getByRole("button", { name, exact: true });
const frames = (page) => page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
const texts = (page) => page.locator("#log .msg .body").allTextContents();
const lines = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => `line ${first + i}`);

async function sign(page, name, how = "#sign-up") {
  await page.fill("#sign-name", name);
  await page.fill("#sign-password", "correct horse");
  await page.click(how);
  await connected(page);
  return page;
}

const person = async (name) => sign(await newWindow(), name);

async function say(page, text) {
  await page.fill("#text", text);
  await page.press("#text", "Enter");
}

async function search(page, text) {
  await page.fill("#query", text);
  await page.press("#query", "Enter");
}

// Posts as the browser's user, but not through the page.
async function post(text, room = "lobby") {
  const response = await context.request.post(`${CHAT}/api/v4/posts`, { data: { id: crypto.randomUUID(), room, text } });
  assert.equal(response.status(), 201);
}

async function stored() {
  const response = await context.request.get(`${CHAT}/api/v4/rooms/lobby/messages`);
  return (await response.json()).map((m) => `${m.user}: ${m.text}`);
}

async function outage(page) {
  await command("stop");
  await page.getByText("Reconnecting…").waitFor();
}

async function recover(page) {
  await command("start");
  await page.evaluate(() => dispatchEvent(new Event("online"))); // It ends the client's backoff.
  await connected(page);
}

async function scrollTo(page, top) {
  await page.locator("#log").evaluate((log, top) => (log.scrollTop = top), top);
  await frames(page);
}

// Returns the first message in view, and its distance from the top of the list.
const place = (page) => page.locator("#log").evaluate((log) => {
  const { top } = log.getBoundingClientRect();
  const body = [...log.querySelectorAll(".body")].find((e) => e.getBoundingClientRect().top >= top);
  return { text: body.textContent, offset: body.getBoundingClientRect().top - top };
});

async function assertPlace(page, before) {
  const now = await place(page);
  assert.equal(now.text, before.text);
  assert.ok(Math.abs(now.offset - before.offset) <= 1, `the text has moved from ${before.offset} to ${now.offset}`);
}

// Clicks a paging button until it is gone.
async function pageThrough(page, name) {
  const paging = page.locator("#log > li > button", { hasText: name });
  while (await paging.count()) {
    const before = await page.locator("#log > li").count();
    await paging.click();
    await page.waitForFunction((before) => document.querySelector("#log").children.length !== before, before);
  }
}

async function shot(page, name) {
  if (!NINES_SHOTS) return;
  for (const size of [{ width: 360, height: 640 }, WIDE]) {
    await page.setViewportSize(size);
    await page.screenshot({ path: `${NINES_SHOTS}/${name}-${size.width}.png`, animations: "disabled" });
  }
}

const scenarios = {
  async results() {
    await addRoom("long", "A room with a name that is much too long for the screen of phone");
    await seed(1, 201, "long");
    const page = await person("ada");
    await search(page, "line");
    await message(page, "line 201").waitFor();
    await scrollTo(page, 900);
    const before = await place(page);
    await post("This draws the page.", "long");
    await post("So does this.", "long");
    await page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await frames(page);
    assert.equal(await page.locator("#log").evaluate((log) => log.scrollTop), 900);
    await assertPlace(page, before);
    assert.equal((await texts(page)).length, 200);
    assert.match(await page.textContent("#log .note"), /stops at the newest 200/);
    assert.match(await page.locator("#log time").first().textContent(), /^Jun 1\d, 2020/);

    // Another search begins at the top.
    await search(page, "line 1");
    await page.locator("#log .note").waitFor({ state: "detached" });
    await message(page, "line 199").waitFor();
    assert.equal(await page.locator("#log").evaluate((log) => log.scrollTop), 0);
    await shot(page, "results");

    await page.setViewportSize({ width: 360, height: 640 });
    const isCut = (e) => e.scrollWidth > e.clientWidth;
    assert.equal(await page.locator("#log .by b").first().evaluate(isCut), false);
    assert.equal(await page.locator("#log").evaluate(isCut), false);

    await search(page, "ine");
    await page.getByText("Nothing was found.").waitFor();
    await page.getByText("Search for the beginnings of words").waitFor();
    await shot(page, "nothing");
  },

  async hit() {
    await seed(1, 3000);
    const page = await person("ada");
    await search(page, "line 301");
    await message(page, "line 301").getByRole("button", { name: "in Lobby" }).click();
    await page.locator("#log .shown", { hasText: /line 301$/ }).waitFor();
    const hit = await page.locator("#log .shown").boundingBox();
    assert.ok(hit.y > 150 && hit.y < 500, `the hit is at ${hit.y}`);
    assert.match(await page.locator("#log .day").first().textContent(), /2020/);
    assert.match(await page.textContent("#where-text"), /lost 0/);
    await shot(page, "hit");

    // A new message does not join the old ones, and paging leads to it without a hole.
    const before = await place(page);
    await post("news");
    await frames(page);
    await assertPlace(page, before);
    assert.deepEqual(await texts(page), lines(101, 501));
    await button(page, "Newer messages").scrollIntoViewIfNeeded();
    await shot(page, "newer");
    await pageThrough(page, "Older messages");
    await pageThrough(page, "Newer messages");
    assert.deepEqual(await texts(page), [...lines(1, 3000), "news"]);
    assert.match(await page.textContent("#where-text"), /lost 0/);

    // Writing returns to the present.
    await search(page, "line 301");
    await message(page, "line 301").getByRole("button", { name: "in Lobby" }).click();
    await button(page, "Go to the newest").waitFor();
    await say(page, "mine");
    await message(page, "mine").waitFor();
    assert.deepEqual((await texts(page)).slice(-3), ["line 3000", "news", "mine"]);
  },

  async absence() {
    await addRoom("quiet", "Quiet");
    await seed(1, 3, "quiet");
    await seed(1, 300);
    const page = await person("ada");
    await page.locator("#rooms button", { hasText: "Quiet" }).click();
    await message(page, "line 3").waitFor();
    await page.locator("#rooms button", { hasText: "Lobby" }).click();
    await message(page, "line 300").waitFor();

    // The server fills a gap of at most 1,000 messages.
    for (const [first, last] of [[301, 1400], [1401, 1700]]) {
      await outage(page);
      await seed(first, last, "lobby", Date.now());
      await recover(page);
      await message(page, `line ${last}`).waitFor();
    }
    await pageThrough(page, "Older messages");
    assert.deepEqual(await texts(page), lines(1, 1700));
    assert.match(await page.textContent("#where-text"), /lost 0/);
    assert.equal(await page.locator("#log .note").count(), 2);
    await page.locator("#log .note").first().scrollIntoViewIfNeeded();
    await shot(page, "absence");

    await page.locator("#rooms button", { hasText: "Quiet" }).click();
    await page.getByRole("heading", { name: "# Quiet" }).waitFor();
    assert.equal(await page.locator("#log .note").count(), 0);
  },

  async outage() {
    await addRoom("other", "Other");
    await seed(1, 3, "other");
    const page = await person("ada");
    await page.getByText("Nothing has been said").waitFor();
    await outage(page);

    // The demo's proxy holds a request for a while before it gives up.
    const held = Promise.withResolvers();
    await page.route("**/messages?*", (route) => held.promise.then(() => route.continue()));
    await page.locator("#rooms button", { hasText: "Other" }).click();
    await page.getByRole("heading", { name: "# Other" }).waitFor();
    assert.equal(await page.textContent("#log"), "Loading the messages…");
    assert.doesNotMatch(await page.textContent("#where-text"), /you are on/);
    held.resolve();
    await page.getByText("The messages cannot be read just now").waitFor();
    await shot(page, "loading");

    await search(page, "line");
    await page.getByText("No server responds just now").waitFor();
    await recover(page);
    await message(page, "line 3").getByRole("button", { name: "in Other" }).click();
    await page.locator("#log .shown").waitFor();
    assert.deepEqual(await texts(page), lines(1, 3));

    // The end of a session closes a dialog, and a failed sign-in is explained.
    await page.click("#new-room");
    await context.request.delete(`${CHAT}/api/v4/users/me/sessions`);
    await page.getByText("You have been signed out.").waitFor();
    assert.equal(await page.locator("dialog[open]").count(), 0);
    await page.route("**/login*", (route) => route.abort("timedout"));
    await page.fill("#sign-password", "correct horse");
    await page.click("#sign-in");
    await page.locator("#sign-error", { hasText: "no server responds just now" }).waitFor();
  },

  async kept() {
    const page = await person("ada");
    await outage(page);
    await say(page, "one");
    await say(page, "two");
    await page.fill("#text", "half a sentence");
    assert.match(await page.textContent("#banner"), /what you write is kept/);
    await page.reload();
    await command("start");

    // Two windows find the messages, and send them at the same time.
    const both = Promise.withResolvers();
    await context.route("**/posts?*", (route) => both.promise.then(() => route.continue()));
    await page.reload();
    await connected(page);
    assert.equal(await page.inputValue("#text"), "half a sentence");
    const second = await newWindow();
    await second.locator("#log .sending", { hasText: "two" }).waitFor();
    assert.equal(await second.inputValue("#text"), "");
    both.resolve();

    for (const [window, text] of [[page, "three"], [second, "four"]]) {
      await say(window, text);
      await message(page, text).waitFor();
      await message(second, text).waitFor();
    }
    assert.deepEqual(await stored(), ["ada: one", "ada: two", "ada: three", "ada: four"]);
    for (const window of [page, second]) {
      assert.deepEqual(await texts(window), ["one", "two", "three", "four"]);
      assert.match(await window.textContent("#where-text"), /lost 0 · duplicates 0/);
    }
    await page.waitForFunction(() => localStorage.length + sessionStorage.length === 0);
  },

  async users() {
    const page = await person("ada");
    await page.route("**/posts?as=ada", (route) => route.abort());
    await say(page, "unsent");
    await page.fill("#text", "secret");
    await context.request.delete(`${CHAT}/api/v4/users/me/sessions`);
    await page.getByText("You have been signed out.").waitFor();

    await sign(page, "grace");
    await page.locator("#me-name", { hasText: "grace" }).waitFor();
    await page.unrouteAll();
    assert.equal(await page.inputValue("#text"), "");
    await say(page, "hello");
    await message(page, "hello").waitFor();
    assert.deepEqual(await texts(page), ["hello"]);

    // Signing out removes the user's own draft, and nothing of the other user's.
    await page.fill("#text", "private");
    await page.click("#me");
    await Promise.all([page.waitForEvent("load"), page.click("#sign-out")]);
    await page.locator("#sign-name").waitFor();
    assert.deepEqual(await page.evaluate(() => Object.values(sessionStorage)), ["secret"]);
    await sign(page, "ada", "#sign-in");
    assert.equal(await page.inputValue("#text"), "secret");
    await message(page, "unsent").waitFor();
    assert.deepEqual(await stored(), ["grace: hello", "ada: unsent"]);
  },

  async storage() {
    const full = await person("ada");
    await full.evaluate(() => {
      for (let size = 1 << 23, n = 0; size >= 1; n++) {
        try {
          localStorage.setItem(n, "x".repeat(size));
        } catch {
          size >>= 1;
        }
      }
    });
    await context.addInitScript(() => {
      const get = () => {
        throw new DOMException("Access is denied.", "SecurityError");
      };
      Object.defineProperties(window, { localStorage: { get }, sessionStorage: { get } });
    });
    const refused = await newWindow();
    await connected(refused);

    await outage(full);
    for (const [page, text] of [[full, "full"], [refused, "refused"]]) {
      await say(page, text);
      await page.locator("#banner", { hasText: "leave this page open" }).waitFor();
    }
    await shot(full, "storage");
    await recover(full);
    await message(full, "full").waitFor();
    await message(full, "refused").waitFor();
  },

  async reading() {
    await seed(1, 500);
    const page = await person("ada");
    await message(page, "line 500").waitFor();
    for (const top of [2000, 0]) {
      await scrollTo(page, top);
      const before = await place(page);
      for (let i = 1; i <= 8; i++) await post(`news\nof\nround ${top}, ${i}`);
      await message(page, `round ${top}, 8`).waitFor();
      await assertPlace(page, before);
    }

    // Older messages appear above the text that is in view.
    const first = page.locator("#log .body", { hasText: /^line 301$/ });
    const before = await first.boundingBox();
    await button(page, "Older messages").click();
    await message(page, "line 300").waitFor();
    assert.ok(Math.abs((await first.boundingBox()).y - before.y) <= 1);

    // At the end, the page follows again, also while the box for writing grows.
    await scrollTo(page, 1e6);
    await page.fill("#text", "many\n".repeat(8));
    await page.press("#text", "x");
    await post("the last");
    await message(page, "the last").waitFor();
    assert.ok(await page.locator("#log").evaluate((log) => log.scrollHeight - log.scrollTop - log.clientHeight < 2));
  },

  // A proxy gives the page each file from either release.
  async upgrade(previous) {
    await seed(1, 210);
    const page = await person("ada");
    const mixtures = {
      "the old app.js": (name) => name === "app.js",
      "the new app.js": (name) => name !== "app.js",
      "old parts": (name) => ["index.html", "log.js", "api.js"].includes(name),
    };
    for (const [mixture, isOld] of Object.entries(mixtures)) {
      const asked = new Set();
      await page.route((url) => /^\/([^/]+\.js)?$/.test(url.pathname) && url.pathname !== "/ws.js", (route) => {
        const name = basename(new URL(route.request().url()).pathname) || "index.html";
        if (!isOld(name) || asked.has(name)) return route.continue();
        asked.add(name);
        const path = join(previous, name);
        return route.fulfill(existsSync(path) ? { path } : { status: 404 });
      });
      await page.reload();
      await button(page, "Older messages").click();
      await message(page, "line 1").waitFor();
      await say(page, mixture);
      await message(page, mixture).waitFor();
      await page.unrouteAll();
    }
  },
};

try {
  await scenarios[process.argv[2]](process.argv[3]);
} finally {
  await browser.close();
  process.stdin.destroy();
}
