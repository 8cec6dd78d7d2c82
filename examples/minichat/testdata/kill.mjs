// Chats in two tabs while the test kills a node. The arguments are the address of a balancer that
// leads to the first node, the second node's address, and the link to its console. Each printed line
// asks the test for a step, and a line on standard input says that it is done.
import { strict as assert } from "node:assert";
import { createRequire } from "node:module";
import { hostname } from "node:os";
import { createInterface } from "node:readline";

const { CHROMIUM, PLAYWRIGHT, NINES_SHOTS } = process.env;
const [balancer, second, consoleLink] = process.argv.slice(2);
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});
const input = createInterface(process.stdin);
const replies = input[Symbol.asyncIterator]();
const errors = [];

/** @param {string} step */
async function ask(step) {
  console.log(step);
  await replies.next();
}

/** @param {string} url */
async function open(url) {
  const tab = await browser.newPage({ viewport: { width: 900, height: 500 } });
  tab.setDefaultTimeout(90000);
  tab.on("pageerror", (error) => errors.push(error));
  await tab.goto(url);
  return tab;
}

/** @param {any} tab @param {string} text */
async function say(tab, text) {
  await tab.getByLabel("Message").fill(text);
  await tab.getByRole("button", { name: "Send" }).click();
}

/** Returns the messages without their times, once there are n. @param {any} tab @param {number} n */
async function messages(tab, n) {
  await tab.locator("li").nth(n - 1).waitFor();
  return tab.locator("li").evaluateAll((items) => items.map((li) => li.textContent.slice(li.firstChild.textContent.length).trim()));
}

/** @param {any} tab @param {string} name */
async function shot(tab, name) {
  if (NINES_SHOTS) await tab.screenshot({ path: `${NINES_SHOTS}/${name}.png` });
}

try {
  const ann = await open(`http://${balancer}/?name=ann`);
  const bob = await open(`http://${second}/?name=bob`);
  await say(ann, "<b>hello</b>");
  for (const tab of [ann, bob]) assert.deepEqual(await messages(tab, 1), ["ann <b>hello</b>"]);

  // A notice may be dropped, so ann types until one arrives.
  while (!(await bob.getByText("ann is typing").isVisible())) await ann.getByLabel("Message").fill(String(Date.now()));
  await ann.getByLabel("File").setInputFiles({ name: "plan ü.txt", mimeType: "text/plain", buffer: Buffer.from("the plan") });
  await say(ann, "see");
  await messages(bob, 2);

  await ask("kill");
  await ann.getByText("Connecting").waitFor();
  await say(bob, "missed");
  await messages(bob, 3);
  await say(ann, "sent while down");
  await ask("switch");
  const secondName = `${hostname()}:${second.split(":")[1]}`;
  await ann.getByText(`Connected to ${secondName}`).waitFor();
  const all = ["ann <b>hello</b>", "ann see plan ü.txt", "bob missed", "ann sent while down"];
  for (const tab of [ann, bob]) assert.deepEqual(await messages(tab, 4), all);
  assert.equal(await bob.getByRole("link").evaluate(async (a) => (await fetch(a.href)).text()), "the plan");
  await shot(ann, "minichat");

  await ann.getByLabel("Room").fill("other");
  await ann.getByRole("button", { name: "Join" }).click();
  await ann.waitForURL(/room=other/);
  await say(ann, "elsewhere");
  assert.deepEqual(await messages(ann, 1), ["ann elsewhere"]);
  await bob.reload();
  assert.deepEqual(await messages(bob, 4), all);

  const page = await open(consoleLink);
  await page.getByRole("heading", { name: secondName }).first().waitFor();
  await shot(page, "minichat-nodes");
  await page.getByRole("navigation").getByRole("link", { name: "jobs" }).click();
  await page.getByText("Schedules", { exact: true }).first().click();
  await page.getByText("cleanup").filter({ visible: true }).first().waitFor();
  await shot(page, "minichat-console");
  assert.deepEqual(errors, []);
} finally {
  input.close();
  await browser.close();
}
