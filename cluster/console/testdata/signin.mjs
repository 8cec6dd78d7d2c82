// Signs in and out of the console. signin_test.go sets CHROMIUM, PLAYWRIGHT, TOKEN, LINK (the sign-in
// link) and OTHER (a page on another port of the same host, whose requests carry the cookie too).
import { createRequire } from "node:module";
import { strict as assert } from "node:assert";

const { CHROMIUM, PLAYWRIGHT, TOKEN, LINK, OTHER, NINES_SHOTS } = process.env;
const { chromium } = createRequire(import.meta.url)(PLAYWRIGHT);
const [base] = LINK.split("#");
const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP app.test 127.0.0.1, MAP * ~NOTFOUND"],
});

try {
  const page = await browser.newPage({ viewport: { width: 800, height: 450 } });
  page.setDefaultTimeout(90000);
  page.on("pageerror", (e) => { console.error(e); process.exitCode = 1; });
  const click = (name) => page.getByRole("button", { name, exact: true }).click();
  const signedOut = () => page.locator(".locked #sign-in").waitFor();
  async function signedIn() {
    await page.locator("#nodes article").waitFor();
    assert.equal(page.url(), base);
    assert.ok(await page.isHidden("#sign-in"));
  }

  await page.goto(LINK);
  await signedIn();
  assert.deepEqual((await page.context().cookies()).map((c) => c.path), ["/tools/ha"]);
  await page.getByRole("link", { name: "database" }).click();
  await click("recycle");
  await click("Run");
  await page.getByText("recycle: done").waitFor();

  await page.goto(OTHER);
  await page.evaluate((url) => Promise.allSettled(["cors", "no-cors"].map((mode) => fetch(url, {
    method: "POST", mode, credentials: "include", body: '{"card":"database","action":"recycle"}',
    headers: { "Content-Type": "application/json", "X-Console-Origin": location.origin },
  }))), `${base}action`);
  await page.goto(base);
  await signedIn();

  await click("Sign out");
  await signedOut();
  await page.goto(`${base}#token=100%wrong`);
  await page.getByText("The token is wrong.").waitFor();
  assert.equal(page.url(), base);
  if (NINES_SHOTS) await page.screenshot({ path: `${NINES_SHOTS}/sign-in.png` });
  await page.getByLabel("Token").fill(TOKEN);
  await click("Sign in");
  await signedIn();

  await page.context().clearCookies(); // as when the session expires
  await page.locator("#sign-in").waitFor();
} finally {
  await browser.close();
}
