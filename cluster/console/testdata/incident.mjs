// Uses the console of node1 while node2 freezes, returns, crashes and restarts. incident_test.go sets
// CHROMIUM, PLAYWRIGHT and URL. NINES_SHOTS names a folder for screenshots.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, URL: site, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 720 } });
  page.setDefaultTimeout(60000);
  page.on("pageerror", (error) => { console.error(error); process.exitCode = 1; });
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const visit = (view) => page.locator(`#views a[href="#${view}"]`).click();
  const shot = (name) => NINES_SHOTS && page.screenshot({ path: `${NINES_SHOTS}/incident-${name}.png` });
  const happen = (event) => page.request.post(`${site}/events/${event}`, { timeout: 0 });
  const member = (name) => page.locator(`#members article[aria-label^="${name},"]`);
  async function press(name, result) {
    await button(name).click();
    await button("Run").click();
    await shows("#meta.failed", result);
  }

  await page.goto(`${site}/ha/#cluster`);
  await button("Drain", member("node2")).click();
  await happen("freeze");
  await button("Drain", page.locator("#confirm")).click();
  await shows("#meta.failed", /drain: node2: not reached: /);
  await visit("database");
  await press("recycle connections on every node", /recycle connections: node2: not reached: .*; done on node1$/);
  await shot("frozen");
  await visit("logs");
  await press("log from DEBUG for 10 minutes", /every node: node2: not reached: .*; done on node1$/);
  await happen("resume");

  await page.getByLabel("Find").last().fill("no record has this text");
  await shows("#logs", "No record matches.");
  await shot("no-match");
  await page.getByLabel("Find").last().fill("");
  await page.locator("#logs-node").selectOption({ label: "node2" });
  await happen("kill");
  await shows("#levels", "node2: it is down");
  assert.equal(await page.locator("#logs-node option:checked").textContent(), "node2 (down)");
  await shot("logs");

  await happen("restart");
  await shows("#levels", /node2#\w{4}: it is down/);
  await visit("configuration");
  await shows("#cards tr", /saved by\s*node2#\w{4}/);
  await shot("restarted");
  await visit("cluster");
  await shows("#members article[aria-label^=node1] dd", /^node2 [\d.]+ .?s$/);

  await happen("kill");
  await visit("configuration");
  await button("Edit Service.Workers").click();
  await page.getByRole("textbox", { name: "New value" }).fill("3");
  await page.keyboard.press("Enter");
  await shows("#edits", "Not saved");
  const warning = page.waitForEvent("dialog");
  await page.evaluate(() => { setTimeout(() => location.reload()); });
  await (await warning).dismiss();
  await button("Preview").click();
  await shows("#preview", "node2: not reached");
  await shot("preview");
  await button("Save on all nodes").click();
  await shows("#meta.failed", "settings: saved, but not on every node. node2: not reached");
  await shot("saved");

  await visit("database");
  await page.route("**/action", (route) => route.fulfill({ status: 504 }), { times: 1 });
  await press("recycle connections on every node", "recycle connections: outcome unknown");

  await visit("cluster");
  await button("Drain", member("node1")).click();
  await button("Drain", page.locator("#confirm")).click();
  await member("node1").getByText("restart its process to return it to service").waitFor();
  await shot("drained");

  await page.route(/\/(events|status\.json)$/, () => {});
  await shows("#age", /^outdated, as of .* ago$/);
  await shot("outdated");
} finally {
  await browser.close();
}
