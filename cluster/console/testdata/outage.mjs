// Reads the overview of two nodes whose database is down. The test sets CHROMIUM,
// PLAYWRIGHT and URL. NINES_SHOTS names a folder for a screenshot.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, URL: base, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

try {
  const page = await browser.newPage();
  page.setDefaultTimeout(60000);
  await page.goto(base);
  await page.locator("#verdict", { hasText: /^RED: The database is unreachable: / }).waitFor();
  const shown = page.locator("#problems .why:visible");
  assert.equal(await shown.count(), 1);
  if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/outage.png` });

  await page.getByText("Problems that probably follow from it").click();
  await page.waitForTimeout(1500); // The next status must leave them open.
  assert.ok(await shown.count() > 2);
  if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/outage-symptoms.png` });
} finally {
  await browser.close();
}
