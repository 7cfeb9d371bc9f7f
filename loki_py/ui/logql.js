/** Reads LogQL as far as the page needs it: its words, its parts, changes to it. */

const WORD =
  /(?<space>\s+)|(?<comment>#.*)|(?<string>"(?:\\.|[^"\\])*"?|`[^`]*`?)|(?<number>\d[\w.]*)|(?<name>[A-Za-z_][\w:.]*)|(?<sign>\|[=~>]|![=~>]|=[=~]|[<>]=|.)/gsu;

/** Stages that are complete without an argument. */
export const PARSERS = ["json", "logfmt", "unpack", "decolorize"];

/** The query for all lines. */
export const ALL = '{service_name=~".+"}';
const ANYTHING = /^\.[+*]$/;
// Repetitions within repetitions take browsers for ever, and RE2 no time.
const SLOW = /[+*}][^(]*\)[+*{]/;

/** Return the words of a query: {kind, text, start, end}. */
export function wordsOf(query) {
  return [...query.matchAll(WORD)].map((found) => ({
    kind: Object.keys(found.groups).find((kind) => found.groups[kind] !== undefined),
    text: found[0],
    start: found.index,
    end: found.index + found[0].length,
  }));
}

const meant = (query) =>
  wordsOf(query).filter(({ kind }) => kind !== "space" && kind !== "comment");

/** Return whether a query has numbers as its answer, not lines. */
export const isMetric = (query) =>
  !["{", undefined].includes(meant(query).find(({ text }) => text !== "(")?.text);

/** Return a text as LogQL writes it. */
export const quote = (text) =>
  /["\\]/.test(text) && !/[`\p{Cc}]/u.test(text) ? `\`${text}\`` : JSON.stringify(text);

/** Return a regular expression that matches exactly this text. */
export const escaped = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");

/** Return what a string of LogQL stands for. */
export function unquote(text) {
  if (text[0] === "`") return text.slice(1, -1);
  try {
    return JSON.parse(text);
  } catch {
    return text.slice(1, -1);
  }
}

/** Return the first selector of a query and the stages behind it.
 *
 * Each matcher and stage knows where it stands, so that it can be changed there. */
export function partsOf(query) {
  const words = meant(query);
  const first = words.findIndex(({ text }) => text === "{");
  const last = words.findIndex(({ text }, at) => at > first && text === "}");
  if (first < 0 || last < 0) return null;
  const matchers = [];
  for (let at = first + 1; at + 2 < last; at += 4) {
    const [name, op, value] = words.slice(at, at + 3);
    if (name.kind !== "name" || value.kind !== "string") return null;
    const where = { start: name.start, end: value.end };
    matchers.push({ name: name.text, op: op.text, value: unquote(value.text), ...where });
  }
  const stages = stagesOf(query, words.slice(last + 1));
  const end = stages.at(-1)?.end ?? words[last].end;
  const selector = query.slice(words[first].start, words[last].end);
  const unwrap = stages.findIndex((stage) => stage.words[1]?.text === "unwrap");
  const linesEnd = unwrap < 0 ? end : (stages[unwrap - 1] ?? words[last]).end;
  return {
    matchers,
    stages,
    linesEnd,
    start: words[first].start,
    inner: words[first].end,
    end,
    selector,
  };
}

/** Return the stages that begin with these words, up to the end of the pipeline. */
function stagesOf(query, words) {
  const stages = [];
  let depth = 0;
  for (const [at, word] of words.entries()) {
    if ("([{".includes(word.text)) {
      if (word.text === "[") break;
      depth += 1;
    }
    if (")]}".includes(word.text) && --depth < 0) break;
    if (depth === 0 && beginsStage(word, words[at - 1], words[at - 2])) {
      stages.push({ start: word.start, end: word.end, words: [] });
    }
    if (!stages.length) break;
    stages.at(-1).words.push(word);
    stages.at(-1).end = word.end;
  }
  return stages.map((stage) => ({ ...stage, text: query.slice(stage.start, stage.end) }));
}

function beginsStage(word, before, beforeIt) {
  if (/^\|/.test(word.text) && word.kind === "sign") return true;
  if (!/^![=~>]$/.test(word.text)) return false;
  const isBare = beforeIt?.text === "|" && PARSERS.includes(before.text);
  return before?.kind !== "name" || isBare;
}

/** Return the log query that a metric query is about, or the query itself. */
export function logPart(query) {
  const parts = partsOf(query);
  return parts ? query.slice(parts.start, parts.linesEnd) : query;
}

/** Return the query without what stands at a place, or with something else there. */
export function replaced(query, { start, end }, text = "") {
  let [left, right] = [query.slice(0, start), query.slice(end)];
  if (!text) {
    if (/^\s*,/.test(right)) right = right.replace(/^\s*,\s*/, "");
    else if (/^\s*}/.test(right)) left = left.replace(/,?\s*$/, "");
    else left = left.trimEnd();
  }
  const made = left + text + right;
  return /^\s*{\s*}/.test(made) ? made.replace(/{\s*}/, ALL) : made;
}

/** Return the query with one more stage at the end of its pipeline. */
export function withStage(query, stage) {
  const parts = partsOf(query || ALL);
  const text = query || ALL;
  return parts ? `${text.slice(0, parts.linesEnd)} ${stage}${text.slice(parts.linesEnd)}` : text;
}

/** Return the query with a matcher, in the place of one that it makes needless. */
export function withMatcher(query, name, op, value) {
  const text = query || ALL;
  const parts = partsOf(text);
  if (!parts) return text;
  const made = `${name}${op}${quote(value)}`;
  const old = parts.matchers.find(
    (each) =>
      (each.name === name && (op === "=" || each.value === value)) ||
      (op[0] === "=" &&
        value &&
        each.op === "=~" &&
        each.name === "service_name" &&
        ANYTHING.test(each.value)),
  );
  if (old) return replaced(text, old, made);
  const comma = parts.matchers.length ? ", " : "";
  return text.slice(0, parts.inner) + made + comma + text.slice(parts.inner);
}

/** Return the query that keeps, or leaves out, lines with a value.
 * @param {string} query
 * @param {Field} field
 * @param {string} value
 */
export function withValue(query, field, value, isKept = true) {
  const op = isKept ? "=" : "!=";
  if (field.source === "label") return withMatcher(query, field.name, op, value);
  return withCondition(
    field.source === "parsed" ? withParsers(query) : query,
    [[field.name, value]],
    op,
  );
}

/** Return the query with a label filter that any of these [name, value] pairs satisfies. */
export function withCondition(query, pairs, op) {
  const condition = `| ${pairs.map(([name, value]) => name + op + quote(value)).join(" or ")}`;
  const known = partsOf(query || ALL)?.stages.some(({ text }) => text === condition);
  return known ? query : withStage(query, condition);
}

/** The stage that lets lines pass that are not in a parser's format. */
export const DROP_ERRORS = "| drop __error__, __error_details__";

/** Return the query with both usual parsers, because services differ in their formats. */
export function withParsers(query) {
  const stages =
    partsOf(query || ALL)?.stages.map(({ text }) => text.replace(/^\|\s*/, "| ")) ?? [];
  const missing = ["| json", "| logfmt"].filter((parser) => !stages.includes(parser));
  return missing.length ? withStage(query, [...missing, DROP_ERRORS].join(" ")) : query;
}

/** Return an expression for the texts that a query looks for, null if there are none. */
export function soughtBy(query) {
  const sources = [];
  for (const { words } of partsOf(query)?.stages ?? []) {
    if (!["|=", "|~"].includes(words[0].text)) continue;
    for (const { kind, text } of words) {
      if (kind !== "string" || !unquote(text)) continue;
      const plain = escaped(unquote(text));
      sources.push(words[0].text === "|=" ? plain : unquote(text));
    }
  }
  const isBlind = sources.some((source) => source.startsWith("(?i)"));
  const source = sources.map((each) => each.replace("(?i)", "")).join("|");
  try {
    return source && !SLOW.test(source) ? new RegExp(source, isBlind ? "gi" : "g") : null;
  } catch {
    return null; // RE2 knows expressions that browsers do not
  }
}

/** Return where in a query the store found an error, null if it does not say. */
export function placeOf(message, query) {
  const told = /parse error at line (\d+), col (\d+)/.exec(message);
  if (!told) return null;
  const [line, column] = [Number(told[1]), Number(told[2])];
  const before = query.split("\n").slice(0, Math.max(0, line - 1));
  const start = before.join("\n").length + (before.length ? 1 : 0) + column - 1;
  const word = wordsOf(query).find((each) => each.end > start && each.kind !== "space");
  return { start: Math.min(start, query.length), end: word ? word.end : query.length };
}
