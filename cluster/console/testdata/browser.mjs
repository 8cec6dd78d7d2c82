// Visits every view of a cluster with faults. browser_test.go sets CHROMIUM, PLAYWRIGHT, URL, WANT
// (JSON: the texts that each view must show), CANARY (a secret) and STARTING (the URL of a node that
// has not joined). NINES_SHOTS names a folder for screenshots.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, URL: base, PLAYWRIGHT, WANT, CANARY, STARTING, NINES_SHOTS: SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const timeout = 100_000; // nothing takes that long on an idle machine
const browser = await chromium.launch({
  executablePath: CHROMIUM, headless: true,
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

async function open(options = {}) {
  const context = await browser.newContext({ acceptDownloads: true, viewport: { width: 1280, height: 720 }, ...options });
  context.setDefaultTimeout(timeout);
  const page = await context.newPage();
  page.on("pageerror", (e) => { console.error(`page: ${e}`); process.exitCode = 1; });
  page.on("console", (m) => { // violations of the CSP come here too
    if (m.type() === "error" && !/net::ERR_FAILED|net::ERR_ABORTED/.test(m.text())) { console.error(`console: ${m.text()}`); process.exitCode = 1; }
  });
  await page.goto(base);
  await page.locator("#nodes article").first().waitFor();
  return page;
}

const shot = async (page, name) => { if (SHOTS) await page.screenshot({ path: `${SHOTS}/${name}.png`, fullPage: true }); };
const text = (page) => page.evaluate(() => document.body.innerText);
const has = (page, want) => page.waitForFunction((w) => document.body.innerText.includes(w), want).catch(async () => { throw new Error(`the page does not show ${want}:\n${await text(page)}`); });

const page = await open();
assert.equal(new URL(page.url()).pathname.slice(-1), "/", "the address ends with a slash");
const views = Object.entries(JSON.parse(WANT));
const visit = async (page, view) => {
  await page.locator(`#views a[href="#${view}"]`).click();
  await page.locator(`#views a[href="#${view}"][aria-current]`).waitFor();
};
for (const [view, texts] of views) {
  await visit(page, view);
  for (const want of texts) await has(page, want);
  assert.ok(!(await text(page)).includes(CANARY), `no secret in ${view}`);
  await shot(page, `faults-${view}`);
}
await has(page, "live, as of");
await visit(page, "overview");
assert.equal(await page.evaluate(() => document.documentElement.scrollHeight), 720, "the overview fits the screen");
assert.equal(await page.locator("#nodes article").count(), 9);
assert.ok(await page.locator("#lines path.red").count() > 0, "broken links are drawn");

// Colour is never the only sign: each lamp has a name and a mark, each finding begins with its level.
const lamps = await page.evaluate(() => [...document.querySelectorAll(".lamp[role=img]")].map((l) => [l.getAttribute("aria-label"), getComputedStyle(l, "::before").content]));
const marks = { green: '"✓"', amber: '"!"', red: '"✕"' };
for (const [level, mark] of lamps) assert.equal(mark, marks[level], level);
assert.ok(["green", "amber", "red"].every((l) => lamps.some(([level]) => level === l)), "all three are there");
for (const why of await page.locator(".why").allInnerTexts()) assert.match(why, /^(red|amber): /);
await visit(page, "configuration");
await page.locator("#settings tr.differs").first().waitFor();
await page.getByLabel("hide defaults").uncheck();
await has(page, "(secret)");
await visit(page, "database");
await page.reload(); // the address keeps the view
await page.locator(".spark").first().waitFor();
await has(page, "/s)");

// Keyboard alone: skip link, then on to a button; the dialog opens with Enter, and closes with Escape.
await page.keyboard.press("Tab");
assert.equal(await page.evaluate(() => document.activeElement.className), "skip");
await page.keyboard.press("Enter");
assert.equal(await page.evaluate(() => document.activeElement.id), "main");
const focusOn = async (name) => {
  for (let i = 0; i < 80; i++) {
    await page.keyboard.press("Tab");
    if ((await page.evaluate(() => document.activeElement.textContent)) === name) return;
  }
  throw new Error(`no Tab comes to ${name}`);
};
await focusOn("recycle connections on every node");
for (let i = 0; i < 2; i++) { // the page is rendered anew twice
  const was = await page.evaluate(() => document.body.innerText);
  await page.waitForFunction((was) => document.body.innerText !== was, was);
}
assert.equal(await page.evaluate(() => document.activeElement.textContent), "recycle connections on every node", "focus stays");
await page.keyboard.press("Enter");
await page.locator("dialog[open]").waitFor();
await shot(page, "dialog");
await page.keyboard.press("Escape");
assert.equal(await page.locator("dialog[open]").count(), 0);

await visit(page, "files");
await page.getByRole("button", { name: "say" }).first().click();
await page.getByLabel("what to say").fill("hello");
await page.keyboard.press("Enter");
await has(page, "say: done");
await visit(page, "logs");
await page.getByRole("button", { name: "log from DEBUG for 10 minutes" }).click();
await page.getByRole("button", { name: "Run", exact: true }).click();
await has(page, "logs from DEBUG, until");
await has(page, "log level changed");
const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download bundle" }).click()]);
assert.match(download.suggestedFilename(), /^bundle-.*\.zip$/);

await page.goto(STARTING);
await page.locator("#problems .amber", { hasText: "node0-starting" }).waitFor();
await shot(page, "starting");
const background = (page) => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
const light = await background(page);
await page.context().close();

// A narrow screen, dark.
const phone = await open({ viewport: { width: 360, height: 740 }, colorScheme: "dark", isMobile: true, hasTouch: true });
for (const [view, texts] of views) {
  await visit(phone, view);
  await has(phone, texts[0]);
  const width = await phone.evaluate(() => document.documentElement.scrollWidth);
  assert.ok(width <= 360, `${view} is ${width} wide on a screen of 360`);
  await shot(phone, `faults-phone-${view}`);
}
assert.notEqual(await background(phone), light, "it follows dark mode");
await phone.context().close();

// Where the stream does not get through, polling does.
const context = await browser.newContext();
context.setDefaultTimeout(timeout);
const polled = await context.newPage();
await polled.route("**/events", (route) => route.abort());
await polled.goto(base);
await has(polled, "polling, as of");
await polled.locator("#nodes article").first().waitFor();

// So it does where a proxy holds the stream back.
const held = await (await browser.newContext()).newPage();
held.setDefaultTimeout(timeout);
await held.clock.install();
await held.route("**/events", () => {});
await held.goto(`${base}/#configuration`);
await held.clock.runFor(8000);
await has(held, "polling, as of");
await held.locator("#settings tr.differs").first().waitFor(); // what is still being asked for is not asked for again anyway

// A page that is not seen asks nothing.
await held.evaluate(() => {
  window.asked = [];
  window.fetch = window.EventSource = function (url) { window.asked.push(url); };
  Object.defineProperty(document, "hidden", { value: true });
  document.dispatchEvent(new Event("visibilitychange"));
});
await held.clock.runFor(30_000);
assert.deepEqual(await held.evaluate(() => window.asked), []);

await browser.close();
