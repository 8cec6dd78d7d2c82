// Two people in a real browser on two servers: accounts, messages, a picture, a search, a direct message, what is unread, another password. Started by
// browser_test.go with CHROMIUM, URLS (two, with a blank between), TOKEN (of operators), PLAYWRIGHT (path of playwright-core) and SHOTS (a folder for pictures,
// or nothing).
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";
import { execFileSync } from "node:child_process";

const { CHROMIUM, URLS, TOKEN, PLAYWRIGHT, SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const [first, second] = URLS.split(" ");
const patience = { timeout: 90000 };

const browser = await chromium.launch({
  executablePath: CHROMIUM, headless: true,
  args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});

async function at(url, options = {}, webSockets = true) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  if (!webSockets) await context.addInitScript(() => delete window.WebSocket); // the client then uses server-sent events
  const page = await context.newPage();
  page.setDefaultTimeout(90000);
  page.on("pageerror", (e) => { console.error(`page: ${e}`); process.exitCode = 1; });
  page.on("console", (m) => { // policy violations are reported here
    if (/Content Security Policy/.test(m.text())) { console.error(m.text()); process.exitCode = 1; }
  });
  await page.goto(url);
  return page;
}

async function sign(page, name, password, button = "#sign-in") {
  await page.fill("#sign-name", name);
  await page.fill("#sign-password", password);
  await page.click(button);
}

const connected = (page) => page.waitForFunction(() => document.querySelector("#lamp").className === "lamp on", null, patience);
const begun = Date.now();
const step = (name) => console.log(`${((Date.now() - begun) / 1000).toFixed(1)} s: ${name}`); // where it was, when it fails
const shown = (page, text) => page.locator("#log li", { hasText: text }).first().waitFor(patience);
const shot = async (page, name) => SHOTS && page.screenshot({ path: `${SHOTS}/${name}.png` });

async function say(page, text) {
  await page.fill("#text", text);
  await page.press("#text", "Enter");
}

try {
  const ada = await at(first), grace = await at(second, {}, false);
  await sign(ada, "ada", "correct horse");
  await ada.getByText("name or password is wrong").waitFor();
  await sign(ada, "ada", "correct horse", "#sign-up");
  await sign(grace, "grace", "battery staple", "#sign-up");
  await Promise.all([ada, grace].map(connected));

  step("a room");
  // Two servers, one room.
  await say(ada, "Shall we meet on Friday?");
  await shown(grace, "Shall we meet on Friday?");
  await say(grace, "Friday is fine. See https://example.com/plan.");
  await shown(ada, "Friday is fine");

  step("a picture");
  // A picture arrives with its preview, and what is typed stays in its room.
  const picture = await ada.evaluate(async () => {
    const c = new OffscreenCanvas(900, 600), g = c.getContext("2d");
    const fill = g.createLinearGradient(0, 0, 900, 600);
    for (const [i, colour] of ["#274690", "#f2a65a", "#f7f0d5"].entries()) fill.addColorStop(i / 2, colour);
    g.fillStyle = fill;
    g.fillRect(0, 0, 900, 600);
    return [...new Uint8Array(await (await c.convertToBlob({ type: "image/jpeg" })).arrayBuffer())];
  });
  let refused = 0; // a server that is busy at first
  await grace.route("**/previews/**", (route) => (refused++ < 6 ? route.fulfill({ status: 503 }) : route.continue()));
  await ada.setInputFiles("#file", { name: "evening.jpg", mimeType: "image/jpeg", buffer: Buffer.from(picture) });
  await grace.waitForFunction(() => document.querySelector("#log img")?.naturalWidth === 840, null, patience);
  await ada.setInputFiles("#file", { name: "отчёт (1).pdf", mimeType: "application/pdf", buffer: Buffer.from("%PDF") });
  await grace.getByRole("link", { name: "отчёт (1).pdf" }).waitFor();
  await shot(grace, "file");
  await ada.fill("#text", "half a sentence");
  await ada.click("#new-room");
  await ada.fill("#room-input", "Plans");
  await ada.click("#room-form [type=submit]");
  await ada.getByRole("heading", { name: "# Plans" }).waitFor();
  assert.equal(await ada.inputValue("#text"), "");
  await say(ada, "The plan is a picnic.");

  step("an extension");
  // Installed on one server, it is in the open pages of both, and goes again.
  const operate = async (path, body, type = "application/json") => {
    const answer = await fetch(`${first}/admin/ha/${path}`, { method: "POST", headers: { Authorization: `Bearer ${TOKEN}`, "Content-Type": type }, body });
    assert.equal(answer.status, 200, await answer.text());
  };
  const press = (action) => operate("action", JSON.stringify({ card: "extensions", action, arg: "dice" }));
  await operate("extensions", execFileSync("tar", ["-cz", "-C", "../../extensions/dice", "."]), "application/gzip");
  await press("enable");
  await grace.click("#rooms li:first-child button");
  await grace.fill("#text", "/");
  await grace.getByText("/flip /roll /shrug").waitFor();
  await shot(grace, "extension");
  await say(grace, "/shrug Well,");
  await say(grace, "/roll 2d6");
  await ada.click("#rooms li:first-child button");
  await shown(ada, "Well, ¯\\_(ツ)_/¯");
  await ada.locator("#log .dice", { hasText: /^🎲 \d \+ \d = \d+$/ }).waitFor();
  await ada.waitForFunction(() => { // the stylesheet may arrive after the script
    const dice = document.querySelector("#log .dice");
    return dice && getComputedStyle(dice).fontWeight === "700";
  }, null, patience);
  await press("remove");
  await ada.locator("#log .dice").waitFor({ state: "detached" });
  await ada.locator("#rooms li", { hasText: "Plans" }).locator("button").click();

  step("news");
  // The other one sees that there is news, and it stays so after a reload.
  const badge = grace.locator("#rooms li", { hasText: "Plans" }).locator(".badge");
  await badge.waitFor();
  await grace.reload();
  await connected(grace);
  assert.equal(await badge.textContent(), "1");

  step("a search");
  // Searching leads there.
  await grace.fill("#query", "picnic");
  await grace.press("#query", "Enter");
  await shot(grace, "found");
  await grace.getByRole("button", { name: "in Plans" }).click();
  await grace.getByRole("heading", { name: "# Plans" }).waitFor();
  await shown(grace, "The plan is a picnic.");
  await badge.waitFor({ state: "detached" });
  await ada.click("#rooms li:first-child button");
  assert.equal(await ada.inputValue("#text"), "half a sentence");

  step("a direct message");
  // A direct message.
  await ada.click("#new-direct");
  await ada.fill("#direct-input", "nobody");
  await ada.click("#direct-form [type=submit]");
  await ada.getByText("there is nobody of that name").waitFor();
  await ada.fill("#direct-input", "grace");
  await ada.click("#direct-form [type=submit]");
  await ada.getByText("Only you and grace can read").waitFor();
  await say(ada, "Between us: bring cake.");
  const direct = grace.locator("#directs button", { hasText: "ada" });
  await direct.locator(".badge").waitFor();
  await direct.click();
  await shown(grace, "Between us: bring cake.");
  await say(grace, "Gladly!");
  await shown(ada, "Gladly!");

  if (SHOTS) {
    await ada.click("#rooms li:first-child button");
    for (const [scheme, width, height] of [["light", 1280, 800], ["dark", 1280, 800], ["light", 360, 740], ["dark", 360, 740]]) {
      await ada.emulateMedia({ colorScheme: scheme });
      await ada.setViewportSize({ width, height });
      await ada.waitForTimeout(400);
      await shot(ada, `room-${scheme}-${width}`);
      if (width === 360) {
        await ada.click("#menu");
        await ada.waitForTimeout(400);
        await shot(ada, `menu-${scheme}-${width}`);
      }
      await ada.click("#me");
      await shot(ada, `settings-${scheme}-${width}`);
      await ada.keyboard.press("Escape");
      if (width === 360) await ada.keyboard.press("Escape");
    }
    await ada.setViewportSize({ width: 1280, height: 800 });
  }

  step("a narrow page");
  // Nothing sticks out of a narrow page.
  await grace.setViewportSize({ width: 360, height: 740 });
  assert.equal(await grace.evaluate(() => document.documentElement.scrollWidth), 360);

  step("another password");
  // Another password signs out the other devices, which say so and ask no more; what was written there is sent after the next sign-in.
  const phone = await at(second);
  await sign(phone, "ada", "correct horse");
  await connected(phone);
  await phone.getByRole("link", { name: "отчёт (1).pdf" }).waitFor();
  await phone.waitForFunction(() => document.querySelector("#log img")?.naturalWidth === 840, null, patience);
  await ada.click("#me");
  for (const [id, text] of [["now", "correct horse"], ["new", "a better horse"], ["again", "a better horse"]]) await ada.fill(`#password-${id}`, text);
  await ada.click("#settings-form [type=submit]");
  await ada.getByText("All your other devices are signed out.").waitFor();
  await phone.getByText("You have been signed out.").waitFor();
  let asked = 0;
  phone.on("request", () => asked++);
  await phone.evaluate(() => document.dispatchEvent(new Event("visibilitychange"))); // then a page looks who is here
  await phone.evaluate(() => new Promise((done) => setTimeout(done, 300)));
  assert.equal(asked, 0);
  await sign(phone, "ada", "a better horse");
  await connected(phone);
  await say(phone, "Back again.");
  await shown(phone, "Back again.");

  step("signing out");
  // Signing out everywhere ends on the door.
  await ada.click("#sign-out-all");
  await ada.locator("#sign-name").waitFor();
  await phone.getByText("You have been signed out.").waitFor();
  await shot(phone, "door");
  step("done");
} finally {
  await browser.close();
}
