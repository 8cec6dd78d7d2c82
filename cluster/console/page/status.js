// The latest status.json, and what the views derive from it.

/** @typedef {"green" | "amber" | "red"} Level */
/** @typedef {{name: string, every: boolean, ask?: string}} Action */
/**
 * @typedef {object} Card
 * @property {string} name
 * @property {Level} level
 * @property {string} [error]
 * @property {string} [remedy]
 * @property {any} stats whatever the component reports
 * @property {Action[]} [actions]
 */
/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} name
 * @property {string} addr
 * @property {string} [zone]
 * @property {string} version
 * @property {number} schema_version
 * @property {string} state
 * @property {Level} level
 * @property {{level: Level, text: string, remedy?: string}[]} reasons
 * @property {boolean} self
 * @property {string} started
 * @property {string} last_seen
 * @property {number} clock_offset_seconds
 * @property {boolean} draining
 * @property {boolean} [worker]
 * @property {boolean} [outage] its problems probably follow from a database that is unreachable
 * @property {Record<string, string>} [tags]
 * @property {Card[]} cards
 * @property {{peer: string, up: boolean, rtt_seconds: number, database?: boolean,
 *   database_reason?: string, relayed?: boolean}[]} [links]
 * @property {string} [log_level]
 * @property {boolean} [ready]
 * @property {string} [error]
 */
/**
 * @typedef {object} Status
 * @property {string} at
 * @property {{level: Level, text: string}} verdict
 * @property {Member[]} nodes
 * @property {Record<string, string>} [former] the names of members that are gone, by ID
 * @property {boolean} [allow_actions]
 * @property {boolean} [protect_data]
 * @property {boolean} [logs]
 * @property {boolean} [settings]
 * @property {boolean} [jobs]
 */

/** @type {Status} */
export let status = { at: "", verdict: { level: "green", text: "" }, nodes: [] };

/** @param {Status} next */
export function setStatus(next) {
  status = next;
}

/** @param {string} text */
export const isUUID = (text) => /^[0-9a-f]{8}-[0-9a-f]{4}-/.test(text);

/** @param {string} id */
export const abbreviate = (id) => (id.length > 13 ? `${id.slice(0, 13)}…` : id);

/** @param {string} id */
export const isKnownNode = (id) => status.nodes.some((n) => n.id === id) || Object.hasOwn(status.former ?? {}, id);

/**
 * Returns the name of a node, with its port or the end of its ID if another node has the same name.
 * The command nines shows and accepts the same names.
 * @param {string} id
 */
export function nodeName(id) {
  const node = status.nodes.find((n) => n.id === id);
  if (!node && isUUID(id)) return `${status.former?.[id] ?? "unlisted node"}#${id.slice(-4)}`;
  if (!node?.name) return abbreviate(id);
  const namesakes = status.nodes.filter((n) => n !== node && n.name === node.name && (isDown(node) || n.state !== "left"));
  if (namesakes.length === 0) return node.name;
  const port = node.addr.slice(node.addr.lastIndexOf(":")); // empty if it links only through the database
  return namesakes.some((n) => n.addr.endsWith(port)) ? `${node.name}#${id.slice(-4)}` : node.name + port;
}

/** The card of package ha that has only the action "drain". It appears as a button of each member. */
export const drainCard = "ha.App";

/** @param {Member} node */
export const isDown = (node) => ["dead", "failed", "left"].includes(node.state);

/**
 * Returns the role of a card. The second card of a role is called "database 2".
 * @param {string} name
 */
export const roleOf = (name) => name.replace(/ \d+$/, "");

/**
 * Returns the metrics of one card on every node that reports them, the responding node first.
 * @param {string} name
 * @returns {{node: Member, stats: any}[]}
 */
export const statsOf = (name) => status.nodes
  .map((node) => ({ node, stats: node.cards.find((c) => c.name === name)?.stats }))
  .filter(({ stats }) => stats)
  .sort((a, b) => Number(b.node.self) - Number(a.node.self));

/** @returns {string | undefined} the ID of the leader of the latest term */
export function leaderID() {
  const named = statsOf("leader").map(({ stats }) => stats);
  const all = named.length ? named : status.nodes.flatMap((n) => n.cards).map((c) => c.stats);
  const states = all.map((stats) => stats?.state ?? stats).filter((state) => state?.leader_id);
  return states.sort((a, b) => b.term - a.term)[0]?.leader_id;
}

/**
 * @param {Level[]} levels
 * @returns {Level}
 */
export const worst = (levels) =>
  levels.includes("red") ? "red" : levels.includes("amber") ? "amber" : "green";

/**
 * Lists the problems of a node.
 * @param {Member} node
 * @returns {{level: Level, text: string, remedy?: string}[]}
 */
export function problemsOf(node) {
  const problems = [...node.reasons];
  for (const { name, level, error, remedy } of node.cards) {
    if (error) problems.push({ level, text: error.startsWith(`${name}: `) ? error : `${name}: ${error}`, remedy });
  }
  if (node.error) {
    const remedy = "check its log and its network link";
    problems.push({ level: "amber", text: `no response: ${node.error}`, remedy });
  }
  return problems;
}
