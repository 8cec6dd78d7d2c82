// TestNPMPackage runs this file in a copy of its directory, with the packed client installed.
// It sets CHROMIUM, PLAYWRIGHT, HUB and, to keep screenshots, SHOTS.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { build, createServer } from "vite";

const { CHROMIUM, PLAYWRIGHT, HUB, SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);

// StrictMode runs effects twice only on the development server.
const vite = await createServer({
  logLevel: "warn",
  server: { host: "127.0.0.1", port: 0, hmr: false, watch: null, proxy: { "/ws": { target: HUB, ws: true } } },
});
await vite.listen();
const browser = await chromium.launch({ executablePath: CHROMIUM });
try {
  const page = await browser.newPage({ viewport: { width: 520, height: 340 } });
  page.setDefaultTimeout(120000);
  const problems = [];
  let sockets = 0;
  page.on("pageerror", (e) => problems.push(e.message));
  page.on("websocket", (ws) => ws.url().includes("client=") && sockets++);
  const visit = (query) => page.goto(vite.resolvedUrls.local[0] + query);
  const see = (text) => page.getByText(text, { exact: true }).waitFor();

  // The second hub is on another origin and behind a proxy that drops upgrades.
  for (const [transport, query] of [["websocket", ""], ["sse", `?hub=${HUB}/stripped`]]) {
    await visit(query);
    await see(`ann over ${transport}`);
    for (const n of [1, 2]) {
      await page.getByRole("button").click();
      await see(`${n} unread`);
    }
    if (SHOTS) await page.screenshot({ path: `${SHOTS}/react-${transport}.png` });
    await page.getByRole("checkbox").uncheck();
    await page.getByRole("button").click();
    await see("Headline 3");
    assert.deepEqual(await page.getByRole("listitem").allTextContents(), ["Headline 1", "Headline 2", "Headline 3"]);
    if (transport === "websocket") assert.equal(sockets, 1);
  }
  await visit("?token=nobody");
  await see("refused with 401");
  await visit(`?token=banned&hub=${HUB}/ws`);
  await see("refused with 403");
  assert.deepEqual(problems, []);
} finally {
  await browser.close();
  await vite.close();
}
await build({ logLevel: "warn" });
