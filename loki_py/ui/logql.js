/** A minimal LogQL parser for the web UI: tokenizes, splits and edits queries. */

const TOKEN =
  /(?<space>\s+)|(?<comment>#[^\n]*)|(?<string>"(?:\\.|[^"\\])*"?|`[^`]*`?)|(?<number>\d[\w.]*)|(?<name>[A-Za-z_][\w:.]*)|(?<sign>\|[=~>]|![=~>]|=[=~]|[<>]=|.)/gsu;

/** Stages that are complete without an argument. */
export const PARSERS = ["json", "logfmt", "unpack", "decolorize"];

const RESERVED = [
  ...PARSERS,
  ..."or and unless by without bool on ignoring group_left group_right offset".split(" "),
  ..."regexp pattern line_format label_format unwrap drop keep".split(" "),
];

/** The query for all lines. */
export const ALL = '{service_name=~".+"}';

/** LogQL's `or` joins only label filters. For `word OR field:value`, this label holds the line. */
export const LINE = "_line";
export const LINE_STAGES = [`| label_format ${LINE}="{{__line__}}"`, `| drop ${LINE}`];

/** Passes all lines. Without it, `| drop name != "x"` would be one stage. */
export const SEPARATOR = '|= ""';

const ANYTHING = /^\.[+*]$/;
// Nested quantifiers are fast in RE2 but can hang a browser's backtracking engine.
const NESTED_QUANTIFIER = /[+*}][^(]*\)[+*{]/;

/** Return the tokens of a query: {kind, text, start, end}. */
export function tokensOf(query) {
  return [...query.matchAll(TOKEN)].map((found) => ({
    kind: Object.keys(found.groups).find((kind) => found.groups[kind] !== undefined),
    text: found[0],
    start: found.index,
    end: found.index + found[0].length,
  }));
}

const significantTokens = (query) =>
  tokensOf(query).filter(({ kind }) => kind !== "space" && kind !== "comment");

/** Return whether a query is a metric query rather than a log query. */
export const isMetric = (query) =>
  !["{", undefined].includes(significantTokens(query).find(({ text }) => text !== "(")?.text);

/** Return a string as a LogQL string literal. */
export const quote = (text) =>
  /["\\]/.test(text) && !/[`\p{Cc}]/u.test(text) ? `\`${text}\`` : JSON.stringify(text);

/** Return the selector of the streams that have these labels. */
export const selectorOf = (labels) =>
  `{${Object.entries(labels)
    .map(([name, value]) => `${name}=${quote(value)}`)
    .join(", ")}}`;

/** Return a regular expression that matches exactly this text. */
export const escaped = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");

/** Return the value of a LogQL string literal. */
export function unquote(text) {
  if (text[0] === "`") return text.slice(1, -1);
  try {
    return JSON.parse(text);
  } catch {
    return text.slice(1, -1);
  }
}

/** Return the first selector of a query and the stages after it.
 *
 * Each matcher and stage has its offsets, so that it can be edited in place. */
export function partsOf(query) {
  const tokens = significantTokens(query);
  const first = tokens.findIndex(({ text }) => text === "{");
  const last = tokens.findIndex(({ text }, at) => at > first && text === "}");
  if (first < 0 || last < 0) return null;
  const matchers = [];
  for (let at = first + 1; at + 2 < last; at += 4) {
    const [name, op, value] = tokens.slice(at, at + 3);
    if (name.kind !== "name" || value.kind !== "string") return null;
    const where = { start: name.start, end: value.end };
    matchers.push({ name: name.text, op: op.text, value: unquote(value.text), ...where });
  }
  const stages = stagesOf(query, tokens.slice(last + 1));
  const end = stages.at(-1)?.end ?? tokens[last].end;
  const selector = query.slice(tokens[first].start, tokens[last].end);
  const unwrap = stages.findIndex((stage) => stage.tokens[1]?.text === "unwrap");
  const linesEnd = unwrap < 0 ? end : (stages[unwrap - 1] ?? tokens[last]).end;
  return {
    matchers,
    stages,
    linesEnd,
    start: tokens[first].start,
    inner: tokens[first].end,
    end,
    selector,
  };
}

/** Parse stages from these tokens, up to the end of the pipeline. */
function stagesOf(query, tokens) {
  const stages = [];
  let depth = 0;
  for (const [at, token] of tokens.entries()) {
    if ("([{".includes(token.text)) {
      if (token.text === "[") break;
      depth += 1;
    }
    if (")]}".includes(token.text) && --depth < 0) break;
    if (depth === 0 && beginsStage(token, tokens[at - 1], tokens[at - 2])) {
      stages.push({ start: token.start, end: token.end, tokens: [] });
    }
    if (!stages.length) break;
    stages.at(-1).tokens.push(token);
    stages.at(-1).end = token.end;
  }
  return stages.map((stage) => ({ ...stage, text: query.slice(stage.start, stage.end) }));
}

function beginsStage(token, before, beforeIt) {
  if (/^\|/.test(token.text) && token.kind === "sign") return true;
  if (!/^![=~>]$/.test(token.text)) return false;
  const isBare = beforeIt?.text === "|" && PARSERS.includes(before.text);
  return before?.kind !== "name" || isBare;
}

/** Return the log query inside a metric query, or the query itself. */
export function logPart(query) {
  const parts = partsOf(query);
  return parts ? query.slice(parts.start, parts.linesEnd) : query;
}

/** Return the query with a span replaced by `text`, or removed if `text` is empty. */
export function replaced(query, { start, end }, text = "") {
  let [left, right] = [query.slice(0, start), query.slice(end)];
  if (!text) {
    if (/^\s*,/.test(right)) right = right.replace(/^\s*,\s*/, "");
    else if (/^\s*}/.test(right)) left = left.replace(/,?\s*$/, "");
    else if (tokensOf(left.trimEnd()).at(-1)?.kind !== "comment") left = left.trimEnd();
    const last = tokensOf(left).findLast(({ kind }) => !["space", "comment"].includes(kind));
    if (/^\s*!/.test(right) && last?.kind === "name") left += ` ${SEPARATOR}`;
  }
  const result = left + text + right;
  const parts = !text && partsOf(result);
  // A selector needs one matcher that an absent label fails.
  const isPositive = ({ op, value }) => (op[0] === "=") === !["", ".*"].includes(value);
  if (!parts || parts.matchers.some(isPositive)) return result;
  const all = ALL.slice(1, -1) + (parts.matchers.length ? ", " : "");
  return result.slice(0, parts.inner) + all + result.slice(parts.inner);
}

/** Return the query with one more stage at the end of its pipeline. */
export function withStage(query, stage) {
  const parts = partsOf(query || ALL);
  const text = query || ALL;
  if (!parts) return text;
  const last = parts.stages.find(({ end }) => end === parts.linesEnd);
  const bare = stage.startsWith(SEPARATOR) ? stage.slice(SEPARATOR.length).trim() : stage;
  const added =
    bare[0] === "!" && last?.tokens.at(-1).kind === "name" ? `${SEPARATOR} ${bare}` : bare;
  return `${text.slice(0, parts.linesEnd)} ${added}${text.slice(parts.linesEnd)}`;
}

/** Return the query with a matcher added; an old matcher that becomes redundant is replaced. */
export function withMatcher(query, name, op, value) {
  const text = query || ALL;
  const parts = partsOf(text);
  if (!parts) return text;
  const matcher = `${name}${op}${quote(value)}`;
  const old = parts.matchers.find(
    (each) =>
      (each.name === name && (op === "=" || each.value === value)) ||
      (op[0] === "=" &&
        value &&
        each.op === "=~" &&
        each.name === "service_name" &&
        ANYTHING.test(each.value)),
  );
  if (old) return replaced(text, old, matcher);
  const comma = parts.matchers.length ? ", " : "";
  return text.slice(0, parts.inner) + matcher + comma + text.slice(parts.inner);
}

/** Return the query with a filter that includes or excludes lines with a field value.
 * @param {string} query
 * @param {Field} field
 * @param {string} value
 */
export function withValue(query, field, value, isIncluded = true) {
  const op = isIncluded ? "=" : "!=";
  if (field.source === "label") return withMatcher(query, field.name, op, value);
  return withCondition(
    field.source === "parsed" ? withParsers(query) : query,
    [[field.name, value]],
    op,
  );
}

/** Return the query with a label filter that joins the [name, value] pairs with `or`. */
export function withCondition(query, pairs, op) {
  const isReserved = (name) => RESERVED.includes(name.toLowerCase());
  const tests = pairs.map(
    ([name, value]) => name + (isReserved(name) ? "_" : "") + op + quote(value),
  );
  // Only a template can read a label that is named like a keyword.
  const copies = pairs
    .filter(([name]) => isReserved(name))
    .map(([name]) => `| label_format ${name}_="{{.${name}}}"`);
  const condition = `| ${tests.join(" or ")}`;
  const known = partsOf(query || ALL)?.stages.some(({ text }) => text === condition);
  return known ? query : withStage(query, [...copies, condition].join(" "));
}

/** The stage that drops parser errors, so that lines in another format are not rejected. */
export const DROP_ERRORS = "| drop __error__, __error_details__";

/** Return the query with both parsers, `json` and `logfmt`, because services log in either. */
export function withParsers(query) {
  const stages =
    partsOf(query || ALL)?.stages.map(({ text }) => text.replace(/^\|\s*/, "| ")) ?? [];
  const missing = ["| json", "| logfmt"].filter((parser) => !stages.includes(parser));
  return missing.length ? withStage(query, [...missing, DROP_ERRORS].join(" ")) : query;
}

/** Return a regex that matches the query's line filters, for highlighting; null if there is
 * none. */
export function highlightRegexOf(query) {
  const sources = [];
  for (const { tokens } of partsOf(query)?.stages ?? []) {
    for (const [at, { text }] of tokens.entries()) {
      const isWord = tokens[at - 2]?.text === LINE && tokens[at - 1].text === "=~";
      if (isWord) sources.push(unquote(text).replace(/^\(\?is\)\.\*(.*)\.\*$/s, "(?i)$1"));
    }
    if (!["|=", "|~"].includes(tokens[0].text)) continue;
    for (const { kind, text } of tokens) {
      if (kind !== "string" || !unquote(text)) continue;
      const plain = escaped(unquote(text));
      sources.push(tokens[0].text === "|=" ? plain : unquote(text));
    }
  }
  const ignoresCase = sources.some((source) => source.startsWith("(?i)"));
  const source = sources.map((each) => each.replace("(?i)", "")).join("|");
  try {
    return source && !NESTED_QUANTIFIER.test(source)
      ? new RegExp(source, ignoresCase ? "gi" : "g")
      : null;
  } catch {
    return null; // RE2 supports syntax that browsers do not
  }
}

/** Return the span of the query that a parse error refers to, null if the message has no
 * position. */
export function errorSpanOf(message, query) {
  const match = /parse error at line (\d+), col (\d+)/.exec(message);
  if (!match) return null;
  const [line, column] = [Number(match[1]), Number(match[2])];
  const before = query.split("\n").slice(0, Math.max(0, line - 1));
  const start = before.join("\n").length + (before.length ? 1 : 0) + column - 1;
  const token = tokensOf(query).find((each) => each.end > start && each.kind !== "space");
  return { start: Math.min(start, query.length), end: token ? token.end : query.length };
}
