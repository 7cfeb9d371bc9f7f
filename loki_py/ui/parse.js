/** Finds the fields and the message of a line, as the store's parsers would. */

import { folded } from "./fold.js";

const PAIR = /(?:^|\s)([\w@][\w.-]*)=("(?:\\.|[^"\\])*"|[^\s"]*)/g;
const LISTED_PAIR = /[,;] [\w.-]+=/g;
const QUOTED = /="(?:\\.|[^"\\])*"/g;
const JSON_SCALAR = /"(?:\\.|[^"\\])*"|-?\d[\d.eE+-]*/g;
const ESCAPES = { n: "\n", t: "\t", r: "\r" };
const PARSED_CHARS_MAX = 200_000;
const DEPTH_MAX = 20;
const MESSAGES = [/^(msg|message|_msg|_m)$/i, /^(event|log|body|text)$/i];
const ERRORS = /(^|_)(err|error|exception|cause|reason|stack|stack_?trace)$/i;
/** Names of time fields. A line's summary omits them, because the time has its own column. */
const TIMES = /^_?(t|ts|time|timestamp|logged_at)$/i;
const LEVELS = /^(level|lvl|severity|log_?level)$/i;

/** A JSON number in its original spelling, because JavaScript rounds integers above 2^53. */
export class JsonNumber {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  toString() {
    return this.text;
  }
}

/** Parse a line as JSON, with numbers as `JsonNumber`; return null if it is not JSON.
 * @param {string} line
 */
export function jsonOf(line) {
  if (!/^\s*[{[]/.test(line) || line.length > PARSED_CHARS_MAX) return null;
  try {
    JSON.parse(line);
    const numbers = [];
    const indexed = line.replace(JSON_SCALAR, (token) =>
      token[0] === '"' ? token : String(numbers.push(new JsonNumber(token)) - 1),
    );
    return JSON.parse(indexed, (_, value) => (typeof value === "number" ? numbers[value] : value));
  } catch {
    return null;
  }
}

/** Return whether a value of `jsonOf` is an object or an array. */
export const isBranch = (value) =>
  value !== null && typeof value === "object" && !(value instanceof JsonNumber);

/** Return the fields that the store's parsers find in a line.
 * @param {string} line
 * @returns {Labels}
 */
export function fieldsIn(line, json = jsonOf(line)) {
  if (json) return Array.isArray(json) ? {} : Object.fromEntries(scalarsOf(json, ""));
  const text = line.slice(0, PARSED_CHARS_MAX);
  const pairs = [...text.matchAll(PAIR)].map(([, name, value]) => [
    labelOf(name),
    value.startsWith('"') ? unescaped(value) : value,
  ]);
  // In prose, commas separate the pairs, as in `Seat(from=a, to=b)`.
  const listed = text.replace(QUOTED, "=").match(LISTED_PAIR) ?? [];
  return pairs.length > Math.max(1, 2 * listed.length) ? Object.fromEntries(pairs) : {};
}

/** Return the label that a parser makes of a key. */
const labelOf = (key) => key.replace(/^(?=\d)|\W/gu, "_");

function unescaped(quoted) {
  try {
    return JSON.parse(quoted);
  } catch {
    return quoted.slice(1, -1).replace(/\\(.)/g, (_, letter) => ESCAPES[letter] ?? letter);
  }
}

function* scalarsOf(value, prefix, { depth = 0, withArrays = false } = {}) {
  for (const [name, each] of Object.entries(value)) {
    const path = labelOf(prefix + name);
    if (!isBranch(each)) {
      if (each !== null) yield [path, String(each)];
    } else if (depth < DEPTH_MAX && (withArrays || !Array.isArray(each))) {
      yield* scalarsOf(each, `${path}_`, { depth: depth + 1, withArrays });
    }
  }
}

/** Return the value of a label, of metadata or of a field, "" if there is none.
 * @param {Entry} entry
 * @param {string} name
 */
export function cellValue(entry, name) {
  const { stream, metadata, parsed } = entry;
  const known = parsed[name] ?? metadata[name] ?? stream[name];
  if (known !== undefined) return known;
  entry.fields ??= fieldsIn(entry.line);
  return entry.fields[name] ?? "";
}

/** Split a line into `message` (its message and error fields) and `rest` (its other fields).
 * @param {Entry} entry
 * @param {RegExp | null} highlight what it matches is not left out
 */
export function summaryOf(entry, highlight) {
  if (entry.summary?.highlight !== highlight)
    entry.summary = { ...summarize(entry, highlight), highlight };
  return entry.summary;
}

/** Like `summaryOf`, but uncached; `isFolded` puts the message of text before its header. */
export function summarize({ line, level }, highlight = null, { isFolded = true } = {}) {
  const fold = (text) => (isFolded ? folded(text, level, highlight) : { message: text, rest: "" });
  const isHit = (text) => highlight && text.search(highlight) >= 0;
  const json = jsonOf(line);
  const isLogfmt = !json && line.length <= PARSED_CHARS_MAX && !line.replace(PAIR, "").trim();
  const pairs = json
    ? [...scalarsOf(json, "", { withArrays: true })]
    : Object.entries(isLogfmt ? fieldsIn(line, null) : {});
  const hasColumn = (name) => TIMES.test(name) || (level !== "other" && LEVELS.test(name));
  const shown = pairs.filter(([name, value]) => !hasColumn(name) || isHit(`${name}=${value}`));
  if (!shown.length || Array.isArray(json)) return fold(line);
  const message = MESSAGES.map((names) => shown.find(([name]) => names.test(name))).find(Boolean);
  const errors = shown.filter(
    ([name, value]) => ERRORS.test(name) && !/^(true|false|)$/.test(value),
  );
  const first = [message, ...errors].filter(Boolean);
  const rest = shown
    .filter((pair) => !first.includes(pair))
    .map(([name, value]) => `${name}=${/\s/.test(value) ? `"${value}"` : value}`)
    .join(" ");
  if (!first.length) return { message: rest, rest: "" };
  const own = fold(first.map(([, value]) => value.trimEnd()).join(": "));
  return { message: own.message, rest: `${own.rest} ${rest}`.trim() };
}

/** Return the default table columns: the most common fields whose values vary.
 * @param {Entry[]} entries
 */
export function defaultColumns(entries, limit = 5) {
  const found = new Map();
  for (const entry of entries.slice(0, 100)) {
    for (const [name, value] of Object.entries({ ...fieldsIn(entry.line), ...entry.parsed })) {
      if (!TIMES.test(name) && !LEVELS.test(name))
        found.set(name, [...(found.get(name) ?? []), value]);
    }
  }
  const varying = [...found].filter(([, values]) => new Set(values).size > 1);
  return varying
    .sort((a, b) => b[1].length - a[1].length)
    .slice(0, limit)
    .map(([name]) => name);
}
