// Calls of the server. A call that may be repeated is, until the server has answered it.

export class Failure extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** user is whom the page shows, and never changes once it is set. ended is called when the server says that this user is not signed in. */
export const session = { user: "", ended() {} };

/**
 * Adds the page's user to a path, so that the server never takes a request for that of another window's user.
 * @param {string} path
 */
const asUser = (path) => (session.user ? `${path}${path.includes("?") ? "&" : "?"}as=${encodeURIComponent(session.user)}` : path);

const wait = (ms) => new Promise((done) => setTimeout(done, ms));

const NO_RESPONSE = "no server responds just now: try again";

// A browser's own words for this, such as "signal timed out", mean nothing to a user.
function noResponse() {
  throw new Failure(503, NO_RESPONSE);
}

async function answerOf(r, path) {
  const answer = r.status === 204 ? null : await r.json().catch(() => (r.ok ? noResponse() : null));
  if (r.ok) return answer;
  if (r.status === 401 && path !== "/api/v4/users/login") session.ended();
  const f = new Failure(r.status, answer?.message ?? (r.status >= 502 ? NO_RESPONSE : `the server answered ${r.status}`));
  f.after = Number(r.headers.get("Retry-After")) * 1000;
  throw f;
}

async function once(method, path, body) {
  const o = { method, headers: {}, signal: AbortSignal.timeout(15000) };
  if (body !== undefined) {
    o.headers["Content-Type"] = "application/json";
    o.body = JSON.stringify(body);
  }
  return answerOf(await fetch(asUser(path), o).catch(noResponse), path);
}

/** Calls once. */
export const call = once;

const passing = (e) => !(e instanceof Failure) || e.status >= 500 || e.status === 429;

/** Calls until there is an answer other than "not now". Only for what may be carried out twice. */
export const persist = (method, path, body, onretry = () => {}) => repeat(() => once(method, path, body), onretry);

/**
 * @template T
 * @param {() => Promise<T>} attempt
 * @param {(error: unknown) => void} onretry
 * @returns {Promise<T>}
 */
async function repeat(attempt, onretry) {
  for (let n = 0; ; n++) {
    try {
      return await attempt();
    } catch (e) {
      if (!passing(e)) throw e;
      onretry(e);
      await wait(Math.min(e.after || 200 * 2 ** Math.min(n, 4), 3000) * (0.5 + Math.random() / 2));
    }
  }
}

/**
 * Formats a size in the largest unit that it reaches, rounded down as the server does.
 * @param {number} bytes
 * @returns {string}
 */
function sizeText(bytes) {
  for (const [unit, size] of Object.entries({ GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10 })) {
    if (bytes >= size) return `${Math.floor(bytes / size * 10) / 10} ${unit}`;
  }
  return `${bytes} bytes`;
}

/**
 * Throws if no retry can send a file. A browser reports both causes as it does a lost connection: it cannot read the file, or the server has refused its
 * size and hung up before the end of the body.
 * @param {File} file
 */
async function checkSendable(file) {
  await file.slice(0, 1).arrayBuffer().catch(() => {
    throw new Failure(400, "it cannot be read: it is a folder, or has changed since it was chosen");
  });
  const { max_file_size: max } = await once("GET", "/api/v4/config");
  if (file.size > max) throw new Failure(413, `the file is larger than ${sizeText(max)}`);
}

/**
 * Sends a file until a server has stored it, and returns what that calls it. Servers remove the copies that no message refers to.
 * @param {File} file
 * @param {() => void} [onretry]
 */
export function upload(file, onretry = () => {}) {
  const path = `/api/v4/files?name=${encodeURIComponent(file.name)}`;
  return repeat(async () => {
    await checkSendable(file);
    return answerOf(await fetch(asUser(path), { method: "POST", body: file, headers: { "Content-Type": file.type || "application/octet-stream" } }), path);
  }, onretry);
}

/** A random ID; crypto.randomUUID is not there without HTTPS. */
export function newID() {
  const b = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(b, (x) => x.toString(16).padStart(2, "0")).join("");
}
