// An operator tries to drain both servers, a and b, in the console. drain_test.go sets CHROMIUM,
// PLAYWRIGHT (the path of playwright-core), SERVER (the URL of b) and TOKEN.
import { strict as assert } from "node:assert";
import { createRequire } from "node:module";
import process from "node:process";

const { CHROMIUM, PLAYWRIGHT, SERVER, TOKEN } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-component-update"],
});

try {
  const page = await browser.newPage();
  page.setDefaultTimeout(90_000);
  await page.request.post(`${SERVER}/admin/ha/session`, { data: { token: TOKEN } });
  await page.goto(`${SERVER}/admin/ha/`);

  // The chat has no drain of its own.
  await page.click('#views a[data-key="chat"]');
  await page.locator('#views a[data-key="chat"][aria-current="page"]').waitFor();
  assert.equal(await page.getByRole("button", { name: /drain/i }).count(), 0);

  await page.click('#views a[data-key="cluster"]');
  for (const [name, result] of [["a", "drain: done"], ["b", "no other node is in service"]]) {
    await page.click(`#members [aria-label^="${name},"] button[data-drain]`);
    assert.match(await page.textContent("#question"), /restart/);
    await page.click("#yes");
    await page.locator("#meta", { hasText: result }).waitFor();
  }
} finally {
  await browser.close();
}
