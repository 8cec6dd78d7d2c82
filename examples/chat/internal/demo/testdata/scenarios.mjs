// Uses the demo as its terminal suggests, in the windows of one browser. scenarios_test.go starts
// it with the name of a scenario. Each line of its output is a key of the demo, or "settle", and it
// continues when a line comes back.
import { strict as assert } from "node:assert";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const { CHROMIUM, CHAT, CONSOLE, PLAYWRIGHT, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const replies = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const context = await browser.newContext({ viewport: { width: 1100, height: 640 } });
context.setDefaultTimeout(90_000);

async function keys(...lines) {
  for (const line of lines) {
    console.log(line);
    await replies.next();
  }
}

async function newWindow(url) {
  const page = await context.newPage();
  page.on("pageerror", (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  await page.goto(url);
  return page;
}

const connected = (page) => page.locator("#lamp.on").waitFor();
const shot = (page, name) => NINES_SHOTS && page.screenshot({ path: `${NINES_SHOTS}/${name}.png` });
const message = (page, text) => page.locator("#log .msg", { hasText: text });

async function join(page, name) {
  await page.fill("#sign-name", name);
  await page.click("#sign-in");
  await connected(page);
  return page;
}

const person = async (name) => join(await newWindow(CHAT), name);

async function say(page, text) {
  await page.fill("#text", text);
  await page.press("#text", "Enter");
}

async function press(page, name) {
  await page.getByRole("button", { name: `${name} on every node` }).click();
  await page.getByRole("button", { name: "Run", exact: true }).click();
}

async function result(page, name) {
  await page.locator("#meta", { hasText: `${name}: ` }).waitFor();
  return page.textContent("#meta");
}

// Slows the page's uploads, so that a file stays in flight. It returns a function that ends this.
async function throttle(page) {
  const devtools = await context.newCDPSession(page);
  const set = (uploadThroughput) => devtools.send("Network.emulateNetworkConditions",
    { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput });
  await devtools.send("Network.enable");
  await set(20_000);
  return () => set(-1);
}

async function startUpload(page, name, buffer) {
  const sent = page.waitForRequest((request) => request.url().includes("/files?"));
  await page.setInputFiles("#file", { name, mimeType: "application/octet-stream", buffer });
  await sent;
}

const download = (page, name) => page.getByRole("link", { name }).evaluate(async (link) => {
  const response = await fetch(link.href);
  return [response.status, (await response.blob()).size];
});

const scenarios = {
  async windows() {
    const erin = await newWindow(CHAT);
    const frank = await newWindow(CHAT);
    await join(erin, "erin");
    await join(frank, "frank");
    await say(erin, "from the first window");
    assert.equal(await message(frank, "from the first window").locator(".by b").textContent(), "erin");
    await say(frank, "from the second window");
    assert.equal(await message(erin, "from the second window").locator(".by b").textContent(), "frank");

    // A window that opens later asks for a name too, and a reload keeps each window's user.
    const zoe = await person("zoë z");
    await erin.reload();
    await connected(erin);
    assert.equal(await erin.textContent("#me-name"), "erin");

    // The user who joined last may not read this room or its file.
    await erin.locator("#here button", { hasText: "frank" }).click();
    await erin.getByText("Only you and frank can read").waitFor();
    await say(erin, "between us");
    await startUpload(erin, "private.bin", Buffer.alloc(10));
    await frank.locator("#directs button", { hasText: "erin" }).click();
    assert.equal(await message(frank, "between us").locator(".by b").textContent(), "erin");
    assert.deepEqual(await download(frank, "private.bin"), [200, 10]);
    assert.equal(await zoe.locator("#directs li").count(), 0);
    await shot(frank, "windows");

    // Signing out concerns one window.
    await zoe.click("#me");
    await zoe.click("#sign-out");
    await zoe.locator("#sign-name").waitFor();
    await say(frank, "still here");
    await message(erin, "still here").waitFor();
  },

  async missed() {
    const page = await newWindow(CONSOLE);
    await press(page, "recycle connections");
    assert.match(await result(page, "recycle connections"), /: done on node1, node2, node3$/);

    await keys("k 3", "settle");
    await page.locator('#nodes article[aria-label="node3, red"]').waitFor();
    await press(page, "reload");
    assert.match(await result(page, "reload"), /reload: node3: not reached.*; done on node1, node2$/);
    assert.equal(await page.getAttribute("#meta", "class"), "failed");
    assert.doesNotMatch(await page.textContent("#problems"), /nothing is to be done/);
    await shot(page, "missed");

    await page.click("#bundle");
    assert.match(await result(page, "bundle"), /bundle: saved without node3/);
    await keys("r 3", "settle");
    await page.locator("#top.green").waitFor();
    await page.click("#bundle");
    assert.match(await result(page, "bundle"), /bundle: done$/);
  },

  async runNow() {
    const page = await newWindow(CONSOLE);
    await page.locator("#top.green").waitFor();
    await page.goto(`${page.url()}#jobs?show=schedules`);
    await page.getByRole("button", { name: "Run now schedule retention" }).click();
    await page.getByRole("button", { name: "Yes, run now" }).click();
    assert.match(await result(page, "run schedule now"), /^\d\d:\d\d:\d\d run schedule now: done/);
    await shot(page, "run-now");
    await page.getByRole("link", { name: "Show the job" }).click();
    await page.locator("#job-list tbody tr", { hasText: "retention" }).first().waitFor();

    // A result stays in its view.
    await page.goto(page.url().replace(/#.*/, "#overview"));
    await press(page, "reload");
    await result(page, "reload");
    await page.locator("#views a", { hasText: "database" }).click();
    await page.locator("#meta:empty").waitFor({ state: "attached" });
  },

  async outage() {
    const page = await newWindow(CONSOLE);
    await page.locator("#top.green").waitFor();
    await keys("k 1", "k 2", "k 3");
    await page.locator("#top.red", { hasText: /no node has responded since \d\d:\d\d:\d\d/ }).waitFor();
    assert.match(await page.title(), /^RED: no node has responded since \d\d:/);
    await shot(page, "outage");

    await keys("r 1", "r 2", "r 3", "settle");
    // The page may still show a poll from before the third node's return, which is green too.
    await page.locator("#top.green", { hasText: "3 of 3" }).waitFor();
    assert.match(await page.title(), /^OK: 3 of 3/);

    // A hidden tab stops asking, so its title must claim nothing.
    await page.evaluate(() => {
      Object.defineProperty(document, "hidden", { value: true });
      document.dispatchEvent(new Event("visibilitychange"));
    });
    assert.equal(await page.title(), "Cluster console");
  },

  async upload() {
    const page = await person("uma");
    const unthrottle = await throttle(page);
    await startUpload(page, "data.bin", Buffer.alloc(3 << 20));
    await keys("k 1", "k 2", "k 3"); // The proxy has chosen one of them.
    await unthrottle();
    await page.getByText(/data.bin.*(trying again|was not sent)/).waitFor();
    await shot(page, "upload");
    assert.equal(await page.getByText("was not sent").count(), 0);

    await keys("r 1", "r 2", "r 3", "settle");
    assert.deepEqual(await download(page, "data.bin"), [200, 3 << 20]);
  },

  async reload() {
    const page = await person("rita");
    const warns = () => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
    assert.equal(await warns(), false);
    const unthrottle = await throttle(page);
    await startUpload(page, "slow.bin", Buffer.alloc(3 << 20));
    assert.equal(await warns(), true);

    const asked = page.waitForEvent("dialog");
    await page.evaluate(() => void setTimeout(() => location.reload()));
    await (await asked).dismiss();
    await unthrottle();
    assert.deepEqual(await download(page, "slow.bin"), [200, 3 << 20]);
  },

  async paste() {
    const page = await person("paul");
    await page.focus("#text");
    await page.keyboard.insertText("x".repeat(4503));
    await page.press("#text", "Enter");
    assert.equal((await page.inputValue("#text")).length, 4503);
    await page.getByText("at most 4,000 characters, and this one has 4,503").waitFor();
    await shot(page, "paste");

    // The server counts characters, not UTF-16 units.
    await say(page, "😀".repeat(4000));
    await page.locator("#log .msg:not(.sending)", { hasText: "😀".repeat(4000) }).waitFor();
    assert.equal(await page.inputValue("#text"), "");
  },

  async navigation() {
    const other = await person("olga");
    const page = await person("nina");
    await other.click("#new-room");
    await other.fill("#room-input", "Links");
    await other.click("#room-form [type=submit]");
    await other.getByRole("heading", { name: "# Links" }).waitFor();
    await page.locator("#rooms li", { hasText: "Links" }).waitFor();
    await page.goto(other.url());
    await page.getByRole("heading", { name: "# Links" }).waitFor();

    // A click that fails in an outage leaves the banner alone.
    const olga = page.locator("#here button", { hasText: "olga" });
    await olga.waitFor();
    await page.route("**/presence*", (route) => route.abort()); // It keeps the list as it is.
    await keys("k 1", "k 2", "k 3");
    await page.getByText("Reconnecting…").waitFor();
    await olga.click();
    await page.locator("#log .note", { hasText: "olga" }).waitFor();
    assert.match(await page.textContent("#banner"), /^Reconnecting…/);
    await shot(page, "navigation");
    await keys("r 1", "r 2", "r 3", "settle");
  },

  async kept() {
    const page = await person("kim");
    page.on("dialog", (dialog) => dialog.accept());
    await keys("k 1", "k 2", "k 3");
    await page.getByText("what you write is kept").waitFor();
    await say(page, "written in an outage");
    await page.fill("#text", "half a sentence");

    await page.reload();
    assert.equal(await page.textContent("h1"), "No node responds");
    await shot(page, "no-node");
    await keys("r 1", "r 2", "r 3", "settle");
    await page.locator("#log .msg:not(.sending)", { hasText: "written in an outage" }).waitFor();
    assert.equal(await page.inputValue("#text"), "half a sentence");
  },
};

try {
  await scenarios[process.argv[2]]();
} finally {
  await browser.close();
  process.stdin.destroy();
}
