/** Translates the search syntax into LogQL: words, "phrases", -word, field:value, field>500. */

import { LEVEL_VALUES } from "./api.js";
import { ALL, escaped, partsOf, quote, withMatcher, withParsers, withStage } from "./logql.js";

const TERM = /(?:[^\s"]*?[-:=<>])?"(?:\\.|[^"\\])*"(?=\s|$)|\S+ [<>]=? \d\S*|\S+/g;
const CONDITION = /^([A-Za-z_][\w.-]*) ?(:[<>]=?|[<>!]=|[:=<>]) ?(.+)$/s;
const QUOTED = /^"((?:\\.|[^"\\])*)"$/s;
const NUMBER = /^-?\d+(\.\d+)?$/;
const QUANTITY = /^(-?\d+(\.\d+)?|(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+|\d+(\.\d+)?[kKMGT]?i?B)$/;
const SELECTOR = /\{\s*([A-Za-z_]\w*\s*(=|!=|=~|!~)|\}|$)/;
const AGGREGATION =
  /^(\w+_over_time|(bytes_)?rate(_counter)?|sum|avg|min|max|count|std(dev|var)|(approx_)?topk|bottomk|sort(_desc)?|label_replace|vector|variants)\s*(\(|(by|without)\s*\()/i;

/** Split typed text into a leading LogQL query and the search terms that follow the query. */
export function splitSearch(typed) {
  const text = typed.trim();
  const bare = text.replace(/^(#.*\n|[\s(])+/, "");
  const first = bare.replace(/^(-?[\d.]+\s*[-+*/%^<>=!]+[\s(]*)+/, "");
  const isAggregation =
    AGGREGATION.test(first) && (SELECTOR.test(text) || /vector\(\s*\d/.test(text));
  if (isAggregation) return { logql: text, terms: "" };
  if (bare.search(SELECTOR) !== 0) return { logql: "", terms: text };
  const parts = partsOf(text);
  if (!parts || bare !== text) return { logql: text, terms: "" };
  // After a bare selector, any text that is not a stage counts as search terms. After the last
  // string of a stage, text counts as search terms only if it cannot continue the stage.
  const lastString = parts.stages.at(-1)?.tokens.findLast(({ kind }) => kind === "string");
  const end = parts.stages.length ? (lastString?.end ?? text.length) : parts.end;
  const rest = text.slice(end).trim();
  const isLogql = parts.stages.length ? /^(or|and)\b|[^\p{L}\d\s:._-]/u : /^(\||![=~>]|[[#])/;
  return isLogql.test(rest)
    ? { logql: text, terms: "" }
    : { logql: text.slice(0, end), terms: rest };
}

const unquoted = (text) => QUOTED.exec(text)?.[1].replace(/\\(["\\])/g, "$1") ?? text;

function termOf(typed) {
  const isNegated = /^-[^-\d]/.test(typed);
  const text = isNegated ? typed.slice(1) : typed;
  const [, name, sign, value] = CONDITION.exec(text) ?? [];
  if (!name) return { text: unquoted(text), isNegated };
  return {
    text,
    name,
    op: sign === "!=" ? "=" : sign.replace(/^:(?=.)/, ""),
    value: unquoted(value),
    isNegated: isNegated !== (sign === "!="),
  };
}

/** Return the LogQL for typed text.
 *
 * @param {string} typed
 * @param {(selector: string) => Promise<Field[]>} fieldsOf called only if a term may name a field
 */
export async function translate(typed, fieldsOf) {
  const { logql, terms: text } = splitSearch(typed);
  const terms = (text.match(TERM) ?? []).map(termOf).filter((term) => term.text);
  if (!terms.length) return logql;
  const needsFields = terms.some((term) => term.name && !levelCondition(term));
  const fields = needsFields ? await fieldsOf(partsOf(logql || ALL).selector) : [];
  let query = logql || ALL;
  const conditions = [];
  for (const term of terms) {
    const level = levelCondition(term);
    const field = term.name && !level && fieldFor(term, fields);
    if (level) query = withStage(query, `| ${level}`);
    else if (!field) query = withStage(query, lineFilter(term));
    else if (field.source === "label" && !isComparison(term)) {
      query = withMatcher(query, field.name, ...matchOf(term, field));
    } else conditions.push({ term, field });
  }
  // Parsers come last, so that they see only the lines that the cheap filters keep.
  if (conditions.some(({ field }) => field.source === "parsed")) query = withParsers(query);
  for (const { term, field } of conditions) query = withStage(query, labelFilter(term, field));
  const compares = conditions.some(({ term }) => isComparison(term));
  return compares ? withStage(query, '| __error__=""') : query;
}

const isComparison = ({ op }) => /[<>]/.test(op);

/** Return the `detected_level` filter for a term like `level:error`, or "" for other terms.
 *
 * Levels have many spellings and field names, which the server normalizes in `detected_level`. */
function levelCondition(term) {
  if (!/^level$/i.test(term.name ?? "") || isComparison(term)) return "";
  const wanted = term.value.toLowerCase().replace(/^warning$/, "warn");
  const values = LEVEL_VALUES[wanted] ?? (/^(fatal|critical|trace)$/.test(wanted) && wanted);
  return values ? `detected_level${term.isNegated ? "!~" : "=~"}${quote(values)}` : "";
}

/** Return the field that a term names, null if the term is text such as `Pay.java:42`.
 * @param {Field[]} fields
 */
function fieldFor(term, fields) {
  if (isComparison(term) && !QUANTITY.test(term.value)) return null;
  const name = term.name.replace(/\W/g, "_");
  const named = (wanted) => fields.filter((field) => field.name === wanted);
  const found = [
    named(name),
    fields.filter((field) => field.name.toLowerCase() === name.toLowerCase()),
    named(name === "service" ? "service_name" : ""),
  ].find((each) => each.length);
  if (!found) return isComparison(term) ? { name, source: "parsed" } : null;
  // A name can be a label of some services and a field of others. Prefer the parsed field,
  // because a filter after the parsers also sees labels and metadata.
  return (
    found.find(({ source }) => source === "parsed") ??
    found.find(({ source }) => source !== "label") ??
    found[0]
  );
}

function lineFilter({ text, name, op, value, isNegated }) {
  // Match `name:value` as JSON or logfmt text. Field names are known only from a sample of lines,
  // so `name` may be a rare field that the sample missed.
  const isPair = op === ":" || op === "=";
  const source = isPair ? `${escaped(name)}"?\\s*[:=]\\s*"?${escaped(value)}` : escaped(text);
  if (!isPair && text.toLowerCase() === text.toUpperCase()) {
    return `${isNegated ? "!=" : "|="} ${quote(text)}`;
  }
  return `${isNegated ? "!~" : "|~"} ${quote(`(?i)${source}`)}`;
}

/** Return the LogQL operator and value for a `name=value` or `name:value` term.
 *
 * `=` is exact. `:` ignores case, supports `*` wildcards, and finds whole words in a field's text.
 * @returns {[op: string, value: string]}
 */
function matchOf({ op, value, isNegated }, { source }) {
  if (op === "=" || NUMBER.test(value)) return [isNegated ? "!=" : "=", value];
  const sign = isNegated ? "!~" : "=~";
  if (value === "*") return [sign, ".+"];
  const body = value.split("*").map(escaped).join(".*");
  if (source === "label") return [sign, `(?i)${body}`];
  const [left, right] = [/^\w/, /\w$/].map((edge) => (edge.test(value) ? "\\b" : ""));
  return [sign, `(?is).*${left}${body}${right}.*`];
}

function labelFilter(term, field) {
  if (!isComparison(term)) {
    const [op, value] = matchOf(term, field);
    return `| ${field.name}${op}${quote(value)}`;
  }
  const op = term.isNegated ? { ">": "<=", ">=": "<", "<": ">=", "<=": ">" }[term.op] : term.op;
  const test = comparison(field.name, op, term.value);
  return term.isNegated ? `| ${test} or ${field.name}=""` : `| ${test}`;
}

/** Return the LogQL for a numeric comparison.
 *
 * LogQL compares doubles, so integers above 2^53 are compared digit by digit with a regex. */
function comparison(name, op, value) {
  if (!/^[1-9]\d*$/.test(value) || Number.isSafeInteger(+value)) return `${name}${op}${value}`;
  const greater = [...value].flatMap((digit, at) =>
    digit === "9" ? [] : `${value.slice(0, at)}[${+digit + 1}-9]\\d{${value.length - at - 1}}`,
  );
  const equal = op === ">=" || op === "<" ? [value] : [];
  const above = quote([`\\d{${value.length + 1},}`, ...greater, ...equal].join("|"));
  return op[0] === ">" ? `${name}=~${above}` : `(${name}=~"-?[0-9]+" and ${name}!~${above})`;
}
