// TestSignInRotationAndDeployInChromium runs this file. It performs each step that is printed here,
// and then responds with a line.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const { CHROMIUM, PLAYWRIGHT, SITE, NINES_SHOTS, NINES_CHAOS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);

/** @param {string} name */
async function step(name) {
  console.log(name);
  await once(process.stdin, "data");
}

let published = 0;
let publishing = true;

/** Publishes consecutive numbers. The ID of a message makes a repeated attempt harmless. */
async function publish() {
  while (publishing) {
    while (!(await fetch(`${SITE}/app/publish/${published + 1}`, { method: "POST" })).ok) await sleep(20);
    published++;
    await sleep(200);
  }
}

const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"] });
const page = await browser.newPage({ viewport: { width: 640, height: 400 } });
const problems = [];
page.on("pageerror", (e) => problems.push(e.message));
page.setDefaultTimeout(120000);

const until = (/** @type {string} */ condition) => page.waitForFunction(condition, null, { polling: 50 });
const received = (/** @type {number} */ n) => until(`[seen.badge, seen.room, seen.sdk].every((got) => got.includes(${n}))`);

try {
  const publisher = publish();
  await page.goto(`${SITE}/signin.html`);
  await page.getByText("State: closed").waitFor();
  await page.getByText("Sign in").click();
  await until("seen.badge.length > 3 && seen.sdk.length > 3");
  await page.getByText("Open the room").click();
  await page.getByText("Here: ann").waitFor();

  await step("rotate");
  await received(published + 45); // Every token of the old key has expired by then.
  await step("rotate in an outage");
  await received(published + 5);

  const connects = await page.evaluate("live.value.stats.connects");
  await step("deploy");
  await received(published + 5);
  assert.ok((await page.evaluate("live.value.stats.connects")) > connects);

  const began = Date.now();
  await page.context().setOffline(true);
  await until("seen.state !== 'connected'");
  const noticed = Date.now() - began;
  if (NINES_CHAOS) assert.ok(noticed < 5000);
  await page.context().setOffline(false);

  publishing = false;
  await publisher;
  await received(published);

  const seen = await page.evaluate("seen");
  const all = Array.from({ length: published }, (_, i) => i + 1);
  assert.deepEqual(seen.badge, all);
  assert.deepEqual(seen.room, all);
  assert.deepEqual(seen.sdk, all.slice(seen.sdk[0] - 1));
  assert.deepEqual([seen.denied, seen.gaps, problems], [["board"], [], []]);
  console.error(`${published} messages arrived; the page noticed after ${noticed} ms that it was offline`);
  if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/signin.png` });
} catch (e) {
  console.error(problems, await page.evaluate("JSON.stringify(window.seen)"));
  throw e;
} finally {
  process.stdin.destroy();
  await browser.close();
}
