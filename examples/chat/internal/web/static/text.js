// Finds links in messages and file names in headers.

/** @type {Record<string, string>} */
const openers = { ")": "(", "]": "[", "}": "{" };

/**
 * Removes the punctuation that follows a URL. A bracket stays if the URL opened it.
 * @param {string} url
 * @returns {string}
 */
function trimURL(url) {
  const open = [];
  let end = 0;
  for (let i = 0; i < url.length; i++) {
    const c = url[i];
    if ("([{".includes(c)) open.push(c);
    if (c in openers) {
      if (open.at(-1) !== openers[c]) continue;
      open.pop();
    }
    if (!".,:;!?'’”»…".includes(c)) end = i + 1;
  }
  return url.slice(0, end);
}

/**
 * Splits text into plain parts, at even indexes, and URLs, at odd indexes.
 * @param {string} text
 * @returns {string[]}
 */
export function splitLinks(text) {
  const parts = [];
  let at = 0;
  for (const match of text.matchAll(/https?:\/\/[^\s<>"。、，]+/g)) {
    const url = trimURL(match[0]);
    if (/^https?:\/\/$/.test(url)) continue;
    parts.push(text.slice(at, match.index), url);
    at = match.index + url.length;
  }
  return [...parts, text.slice(at)];
}

/**
 * Returns the file name in one of the server's Content-Disposition headers, or "".
 * @param {string} header
 * @returns {string}
 */
export function fileName(header) {
  const [, encoded, quoted, bare] = /^\w+; filename(?:\*=utf-8''(.*)|="(.*)"|=(.*))$/.exec(header) ?? [];
  return encoded ? decodeURIComponent(encoded) : (quoted?.replace(/\\(.)/g, "$1") ?? bare ?? "");
}
