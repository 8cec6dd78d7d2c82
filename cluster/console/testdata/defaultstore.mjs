// Reads the Files view of two nodes with the default store of package ha. The test sets CHROMIUM,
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
  await page.goto(`${base}#files`);
  await page.getByText("All 2 nodes share one store").waitFor();
  if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/default-store.png` });
  const text = await page.locator("main").innerText();
  assert.doesNotMatch(text, /has read a file|0 of 0/);
  assert.match(text, /the same store ID/);
} finally {
  await browser.close();
}
