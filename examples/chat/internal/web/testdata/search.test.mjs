// Search against an imitation of a server that cannot finish it. Run by web_test.go.
import assert from "node:assert/strict";
import { mock } from "node:test";
import { Search } from "./search.js";

mock.timers.enable({ apis: ["setTimeout"] });
const fetch = mock.method(globalThis, "fetch", () => Promise.reject(new Error("timed out")));

// Lets each request fail, and ends the wait that follows.
async function retry(times) {
  for (let i = 0; i < times; i++) {
    await new Promise(setImmediate);
    mock.timers.tick(3000);
  }
  await new Promise(setImmediate);
}

// A search is repeated only while it is open.
let isOpen = true;
new Search("slow", () => {}, () => isOpen);
await retry(3);
assert.equal(fetch.mock.callCount(), 4);
isOpen = false;
await retry(5);
assert.equal(fetch.mock.callCount(), 5, "only the attempt that was already due is made");
