// Signing in and out, and the requests that depend on it.
import { $ } from "./dom.js";

/**
 * Sends a request to the console. Shows the sign-in form if the response is 401.
 * @param {string} path relative to the page
 * @param {string} [method]
 * @param {unknown} [body] sent as JSON
 * @param {AbortSignal} [signal]
 * @returns {Promise<Response>} rejects with the server's message unless the status is 2xx
 */
export async function request(path, method = "GET", body = undefined, signal = undefined) {
  const headers = { "Content-Type": "application/json", "X-Console-Origin": location.origin };
  const res = await fetch(path, method === "GET" ? { signal } : { method, headers, body: JSON.stringify(body) });
  if (res.status === 401) {
    $("sign-in").hidden = false;
    $("sign-out").hidden = true;
  }
  if (!res.ok) throw new Error(await res.text(), { cause: res.status });
  return res;
}

/**
 * Reports whether a request failed for lack of a valid token.
 * @param {unknown} error
 */
export const unauthorized = (error) => error instanceof Error && error.cause === 401;

/** Shows the sign-in form, the sign-out button or neither, according to the server. */
async function refresh() {
  const session = await (await request("session")).json();
  $("sign-in").hidden = true;
  $("sign-out").hidden = !session.signed_in;
}

/** @param {string} token */
async function signIn(token) {
  let refusal = "The token is wrong.";
  $("sign-in-error").textContent = "";
  try {
    await request("session", "POST", { token });
    refusal = "The session was not kept. Allow cookies, and give every node the same token.";
    await refresh();
  } catch (error) {
    $("sign-in").hidden = false;
    $("sign-in-error").textContent = unauthorized(error) ? refusal : String(error);
  }
}

/**
 * Removes the token of a sign-in link from the address bar.
 * @returns {string | null} the token, or null if the address has none
 */
function takeToken() {
  const token = /^#token=(.*)/.exec(location.hash)?.[1];
  if (token === undefined) return null;
  history.replaceState(null, "", location.href.split("#")[0]);
  try {
    return decodeURIComponent(token);
  } catch {
    return token; // a link typed by hand, with a literal percent sign
  }
}

/**
 * Follows a sign-in link and connects the form.
 * @param {() => void} load called at the start and after each attempt to sign in
 */
export function startSession(load) {
  $("sign-in").addEventListener("submit", (event) => {
    event.preventDefault();
    const input = /** @type {HTMLInputElement} */ ($("token"));
    signIn(input.value).then(load);
    input.value = "";
  });
  $("sign-out").addEventListener("click", () => request("session", "DELETE").then(
    () => location.reload(),
    (error) => { $("meta").textContent = `sign out: ${error.message}`; },
  ));
  window.addEventListener("hashchange", () => {
    const token = takeToken();
    if (token !== null) signIn(token).then(load);
  });
  const token = takeToken();
  (token === null ? refresh() : signIn(token)).then(load, load);
}
