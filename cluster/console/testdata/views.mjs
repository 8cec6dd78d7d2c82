// Uses the views of the parts and the settings editor. browser_test.go sets CHROMIUM, PLAYWRIGHT, URL,
// LINKED (the URL of a cluster that links through its database), FAILED (the ID of a failed job),
// MARKUP (user text) and CANARY (a secret). NINES_SHOTS names a folder for screenshots.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, URL: base, LINKED, FAILED, MARKUP, CANARY, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

/** Opens a page, and runs the steps on it in order. */
async function inPage(...steps) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 720 } });
  page.setDefaultTimeout(60000);
  const fail = (message) => { console.error(message); process.exitCode = 1; };
  page.on("pageerror", fail);
  page.on("console", (message) => message.type() === "error" && !/status of (409|422|502)/.test(message.text()) && fail(message.text()));
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const region = (name) => page.getByRole("region", { name, exact: true });
  const shows = (text, within = page) => within.getByText(text).filter({ visible: true }).first().waitFor();
  const visit = (hash) => page.goto(base + hash);
  async function press(name, confirmation, result) {
    await button(name).click();
    await button(confirmation).click();
    await page.locator("#meta", { hasText: result }).click();
  }
  /** Checks the view at the widths of a phone and a desktop. */
  async function check(name) {
    for (const [width, height] of [[360, 740], [1280, 720]]) {
      await page.setViewportSize({ width, height });
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, name);
      if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/${name}-${width}.png`, fullPage: true });
    }
    assert.equal(await page.locator("img, td b").count(), 0, `user text stays text in ${name}`);
    assert.ok(!(await page.content()).includes(CANARY), name);
    assert.doesNotMatch(await page.locator("main").innerText(), /id bytes|unfenced|literal backslash|undefined|NaN/, name);
  }
  for (const step of steps) await step({ page, button, link, region, shows, visit, press, check });
  await page.close();
}

async function useLinks({ page, shows, check }) {
  await page.goto(LINKED);
  await shows("1 via SQL");
  await page.locator("#lines path.sql").waitFor({ state: "attached" });
  await shows(/^twin#\w{4}$/);
  await page.goto(`${LINKED}#cluster`);
  await shows("links through the database");
  await page.goto(`${LINKED}#files`); // its card has the statistics of the store
  await shows("All 2 nodes share one store");
  await check("replaced");
}

async function useSockets({ page, button, link, region, shows, visit, press, check }) {
  await visit("#sockets");
  await region("Busiest topics").locator("tbody tr:first-child", { hasText: /^news15/ }).waitFor();
  await shows("No message is waiting.");
  await check("sockets");
  await button("Next page of users").click();
  await link("lee").waitFor();
  await page.getByLabel("Find users").fill("ad");
  await region("Users").locator("table").getByRole("link", { name: "ada" }).click();
  await page.getByRole("button", { name: /^Disconnect (?!all)/ }).nth(2).waitFor();
  await check("user");
  await page.getByRole("button", { name: /^Disconnect (?!all)/ }).first().click();
  await button("Yes, disconnect").click();
  await page.locator(".rows tbody tr:nth-child(2):last-child").waitFor();
  await press("Disconnect all of ada", "Yes, disconnect all", "disconnect user: done");
  await shows("There is no connection.");
  await link("← All sockets").click();
  await page.getByLabel("Find topics").fill("<b>");
  await link("<b>x</b>?&#%").click();
  await link(MARKUP).waitFor();
  await shows("offset 1 in epoch");
  await button("Show messages").click();
  await shows(`${MARKUP} (secret)`);
  await check("topic");
  // The rates come last, because they are measured from the first reading of the list.
  await link("← All sockets").click();
  await page.getByLabel("Find topics").fill("");
  await link("by rate").click();
  await region("Busiest topics").locator("tbody tr:first-child", { hasText: "room:3" }).waitFor();
  await check("rates");
}

async function useLeaderAndFiles({ page, region, shows, visit, press, check }) {
  await visit("#leader");
  await shows(/^node\d leads$/);
  await press("resign", "Run", "resign: done");
  await shows("resigned", region("Recent changes"));
  await shows("3 of 3 nodes see this leader");
  await shows(MARKUP, region("Held mutexes"));
  await check("leader");

  await visit("#files");
  await shows("All 3 nodes share one store");
  await shows(/^directory /);
  await shows(MARKUP, region("Recent errors"));
  await check("files");
  await page.getByText("Raw figures: storage").click();
  await shows("literal backslash");
}

async function useJobs({ page, button, link, visit, press, check }) {
  await visit("#jobs?show=schedules");
  await press("Pause schedule digest", "Yes, pause", "pause schedule: done");
  await button("Resume schedule digest").waitFor();
  await check("schedules");
  await link("Batches").click();
  await link("3 of 3").waitFor();
  await check("batches");
  await link("3 of 3").click();
  await link("all 3").waitFor();
  await page.locator(".jobs tbody tr:nth-child(3):last-child").waitFor();
  await link("Jobs").last().click();
  await link("failed 1").click();
  await button(`Details of job ${FAILED}`).click();
  await button("Retry").waitFor();
  await check("job");
  await press("Retry", "Yes, retry", "retry: 1 job changed");
  await link("succeeded 3").click();
  await page.locator(".jobs tbody tr:nth-child(3):last-child").waitFor();
  await press("Delete all matching", "Yes, delete", "delete: 3 jobs changed");
  await link("succeeded 0").waitFor();
  await page.setViewportSize({ width: 360, height: 740 });
  await visit("#jobs");
  await page.reload();
  await link("all 2").waitFor();
  assert.ok((await page.locator(".jobs tbody tr").first().boundingBox()).y < 520, "the first job is on a phone's screen");
  await check("jobs");
}

async function useEditor({ page, button, shows, visit, check }) {
  await visit("#configuration");
  await page.getByLabel("hide defaults").uncheck();
  async function edit(name, text) {
    await button(`Edit ${name}`).click();
    await page.getByRole("textbox", { name: "New value" }).fill(text);
    await page.keyboard.press("Enter");
  }
  await edit("Service.Workers", "many");
  await button("Preview").click();
  await shows("give a whole number");
  assert.ok(await button("Save on all nodes").isDisabled());
  await button("Back").click();
  await edit("Service.Workers", "8");
  await edit("Service.Title", MARKUP);
  await edit("Database.DataSource", `new-${CANARY}`);
  await check("settings");
  await button("Preview").click();
  await shows("(secret), replaced");
  await check("preview");
  const other = await page.request.post(`${base}settingschange`, {
    data: { version: "0 -", values: { "Service.Title": '"other"' }, save: true },
  });
  assert.ok(other.ok());
  await button("Save on all nodes").click();
  await shows("changed elsewhere");
  await shows('"other"', page.locator("#settings"));
  await button("Back").click();
  await button("Preview").click();
  await page.route("**/settingschange", (route) => route.request().postDataJSON().save ? route.fulfill({ status: 502 }) : route.continue());
  await button("Save on all nodes").click();
  await shows("may have been saved");
  await page.unrouteAll();
  await button("Back").click();
  await button("Preview").click();
  await button("Save on all nodes").click();
  await shows("settings: saved on all live nodes");
  await shows(JSON.stringify(MARKUP), page.locator("#settings"));
  assert.equal(await button("Edit Node.Address").count(), 0, "a setting of one node has no button");
}

// The steps mostly wait for the page's next poll, so independent ones run at the same time.
try {
  await Promise.all([inPage(useSockets), inPage(useJobs), inPage(useLeaderAndFiles, useLinks)]);
  await inPage(useEditor); // it replaces the secret that the other steps expect to be redacted
} finally {
  await browser.close();
}
