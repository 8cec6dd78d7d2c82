// Uses the overview and the job browser. browser_test.go sets CHROMIUM, PLAYWRIGHT, URL, FAILED (the
// ID of a failed job), MARKUP (its recipient and error) and CANARY (its password). NINES_SHOTS names
// a folder for screenshots.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, URL: base, FAILED, MARKUP, CANARY, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 720 } });
  page.setDefaultTimeout(90000);
  const fail = (message) => { console.error(message); process.exitCode = 1; };
  page.on("pageerror", fail);
  page.on("console", (message) => message.type() === "error" && fail(message.text()));
  const button = (name) => page.getByRole("button", { name, exact: true });
  const shot = (name) => NINES_SHOTS && page.screenshot({ path: `${NINES_SHOTS}/${name}.png` });
  const size = () => page.evaluate(() => [document.documentElement.scrollWidth, document.documentElement.scrollHeight]);
  const rows = (n) => page.waitForFunction((n) => document.querySelectorAll(".jobs tbody tr").length === n, n);
  const firstID = (id) => page.locator(`.jobs tbody:has(tr:nth-child(50)) tr:first-child[data-key="${id}"]`).waitFor();
  async function change(name, confirmation, result) {
    await button(name).click();
    await button(confirmation).click();
    await page.locator("#meta", { hasText: result }).waitFor();
  }

  await page.goto(base);
  await page.locator('.zone:has-text("eu-west-1a") article:nth-child(2)').waitFor();
  await page.locator("#nodes .badge", { hasText: "leader" }).waitFor();
  await page.waitForFunction(() => document.querySelectorAll("#lines path.green").length === 6); // 3 links, 3 to the master
  await page.locator("figure", { hasText: "Messages published" }).locator("strong", { hasText: /[1-9].*\/s/ }).waitFor();
  await page.locator("figure", { hasText: "Queue depth" }).getByText("122", { exact: true }).waitFor();
  assert.match((await page.locator("#nodes article h3").allInnerTexts()).join(" "), /^node1 node2:(\d+) node2:(?!\1)\d+$/);
  assert.deepEqual(await size(), [1280, 720]);
  await shot("overview");

  await page.getByRole("navigation").getByRole("link", { name: "jobs" }).click();
  await rows(50);
  await page.locator(".jobs code.error").getByText(MARKUP, { exact: true }).waitFor();
  await shot("jobs");
  await button(`Details of job ${FAILED}`).click();
  await page.locator("#job pre").getByText(MARKUP, { exact: true }).waitFor();
  assert.ok((await page.locator("#job pre").first().textContent()).includes(`"To": ${JSON.stringify(MARKUP)}`));
  assert.equal(await page.locator("img").count(), 0, "user text stays text");
  assert.ok(!(await page.content()).includes(CANARY));
  await shot("job");
  await button("Close").click();
  assert.ok(await button("Retry all matching").isDisabled(), "successful jobs are not retried by accident");
  await change(`Retry job ${FAILED}`, "Yes, retry", "retry: 1 job changed");

  await page.locator("#jobs-id").fill("7");
  await button("Filter").click();
  await page.locator("#job-counts").getByRole("link", { name: "all 1", exact: true }).waitFor();
  await shot("one-job");
  await page.locator("#job-counts").getByRole("link", { name: "pending 1", exact: true }).click();
  await page.waitForURL(/#jobs\?id=7&state=pending$/);
  await page.goto(`${base}#jobs`);
  await rows(50);

  await page.getByLabel("Queue", { exact: true }).fill("bulk");
  await button("Filter").click();
  await firstID(120);
  await button("Older").click();
  await firstID(70);
  await button("Older").click();
  await page.locator('#job-list:not(:has(p)) tr:last-child[data-key="1"]').waitFor();
  await rows(20);
  assert.ok(await button("Older").isDisabled());
  await button("Newer").click();
  await firstID(70);
  await page.reload(); // the address keeps the filter and the page
  await firstID(70);
  await change("Cancel job 70", "Yes, cancel", "cancel: 1 job changed");
  await button("Retry job 70").waitFor();
  await page.getByLabel("Select this page").check();
  await page.getByLabel("Select job 69").uncheck();
  await change("Cancel 48 selected", "Yes, cancel", "cancel: 48 jobs changed");
  await page.getByLabel("State").selectOption("cancelled");
  await rows(49);
  await change("Retry all matching", "Yes, retry", "retry: 49 jobs changed");
  await page.getByText("No job matches.").waitFor();
  await page.getByLabel("State").selectOption("pending");
  await rows(50);
  await change("Cancel all matching", "Yes, cancel", "cancel: 120 jobs changed");

  await page.setViewportSize({ width: 360, height: 740 });
  await change("Pause queue default", "Yes, pause queue", "pause queue: done");
  await change("Resume queue default", "Yes, resume queue", "resume queue: done");
  await button("Pause queue default").waitFor();
  await page.locator("#meta").click();
  await page.goto(`${base}#jobs`);
  await rows(50);
  assert.equal((await size())[0], 360);
  await page.locator(".jobs thead").evaluate((head) => head.scrollIntoView({ block: "center" }));
  await shot("phone-jobs");
  await button(`Details of job ${FAILED}`).click();
  await page.locator("#job pre").first().waitFor();
  await shot("phone-job");
  await button("Close").click();
  await page.getByRole("navigation").getByRole("link", { name: "overview" }).click();
  await page.locator("#nodes article").first().waitFor();
  assert.equal((await size())[0], 360);
  await shot("phone-overview");
} finally {
  await browser.close();
}
