// Looks at a console with ProtectData. protect_test.go sets CHROMIUM, PLAYWRIGHT, URL and JOB.
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, URL, JOB, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});

try {
  const page = await browser.newPage({ viewport: { width: 1100, height: 650 } });
  page.setDefaultTimeout(90000);
  page.on("pageerror", (e) => { console.error(e); process.exitCode = 1; });
  const buttons = (name) => page.getByRole("button", { name });
  const shot = (name) => NINES_SHOTS && page.screenshot({ path: `${NINES_SHOTS}/${name}.png` });

  await page.goto(`${URL}#jobs`);
  await buttons("Cancel all matching").waitFor();
  await buttons(`Details of job ${JOB}`).waitFor();
  assert.equal(await buttons(/Delete/).count(), 0);
  await shot("protected-jobs");
  await buttons(`Details of job ${JOB}`).click();
  await page.locator("#job-actions button").first().waitFor();
  assert.deepEqual(await page.locator("#job-actions button").allTextContents(), ["Cancel"]);
  await page.locator("#job-details").getByText("(hidden)").waitFor();

  await page.keyboard.press("Escape");
  await page.goto(`${URL}#sockets?topic=x`);
  await page.getByText("This console does not show messages.").waitFor();
  assert.equal(await buttons("Show messages").count(), 0);
  await shot("protected-topic");
} finally {
  await browser.close();
}
