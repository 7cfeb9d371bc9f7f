/** Translates the search syntax into LogQL: words, "phrases", -word, field:value, field>500. */

import { isIdName, looksLikeId } from "./ids.js";
import { levelFilter } from "./levels.js";
import {
  ALL,
  DROP_ERRORS,
  escaped,
  LINE,
  LINE_STAGES,
  partsOf,
  quote,
  withMatcher,
  withParsers,
  withStage,
} from "./logql.js";
import { parseSearch, termsOf } from "./terms.js";

/** @type {Field} */
const LEVEL = { name: "detected_level", source: "metadata" };
const NUMBER = /^-?\d+(\.\d+)?$/;
/** The forms of a number, a duration and a size. */
export const QUANTITIES = [
  String.raw`-?\d+(\.\d+)?(e[-+]?\d+)?`,
  String.raw`(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+`,
  String.raw`\d+(\.\d+)? ?(([kKMGT]i?)?B)?`,
];
/** What stands between a name and its value, in JSON or in logfmt. */
export const PAIR_SIGN = String.raw`"?\s*[:=]\s*"?`;
const NOT_ASCII = /[\u0080-\uffff]+/g;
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
  const hasOperator = /^(?!(or|and)\b)[(\p{L}\d-]/iu.test(rest) && /\b(AND|OR|NOT)\b/.test(rest);
  return isLogql.test(rest) && !hasOperator
    ? { logql: text, terms: "" }
    : { logql: text.slice(0, end), terms: rest };
}

/** Return the changes of the state that show what was typed. Throws `SyntaxError`.
 *
 * @param {string} typed
 * @param {(selector: string) => Promise<Field[]>} fieldsOf called only if a term may name a field
 * @returns {Promise<{query: string, search: string, trace: string}>} `trace` if only an id was typed
 */
export async function translate(typed, fieldsOf) {
  const { logql, terms } = splitSearch(typed);
  if (!terms) return { query: logql, search: "", trace: "" };
  if (looksLikeId(terms)) return { query: logql, search: typed, trace: terms };
  const tree = parseSearch(terms);
  const needsFields = termsOf(tree).some((term) => (term.name && !isLevel(term)) || isId(term));
  const fields = needsFields ? await fieldsOf(partsOf(logql || ALL).selector) : [];
  const required = partsJoinedBy("and", resolved(tree, fields));
  return { query: queryOf(logql || ALL, required), search: typed, trace: "" };
}

const isComparison = ({ op = "" }) => /[<>]/.test(op);
const isLike = (form, text) => new RegExp(`^${form}$`).test(text);
const isId = (term) => !term.name && !term.isQuoted && looksLikeId(term.text);
const isLevel = (term) =>
  /^level$/i.test(term.name) && !isComparison(term) && Boolean(levelFilter(term.value));

const partsJoinedBy = (join, node) => (node.join === join ? node.children : [node]);

function joined(join, nodes) {
  const children = nodes.flatMap((node) => partsJoinedBy(join, node));
  return children.length === 1 ? children[0] : { join, children };
}

/** Return the tree with the field of each term, and without needless groups.
 * @param {SearchNode} node
 * @param {Field[]} fields
 * @returns {SearchNode}
 */
function resolved(node, fields) {
  const either = (nodes) => joined(node.isNegated ? "and" : "or", nodes);
  if (!node.children) {
    if (node.name) return { ...node, field: isLevel(node) ? LEVEL : fieldFor(node, fields) };
    // Parsed fields need no parser here, because the line's text has their values.
    const holders = fields
      .filter(({ name }) => isIdName(name))
      .map(({ name }) => ({ name, source: "metadata" }));
    const inFields = holders.map((field) => ({ ...node, field, op: ":", value: node.text }));
    return isId(node) ? either([node, ...inFields]) : node;
  }
  const children = node.children.map((child) => resolved(child, fields));
  // A field has one value, so `app=a app=b` means either of them.
  const byField = new Map();
  for (const child of children) {
    const isChoice = node.isImplicit && child.isNegated === node.isNegated && isWholeValue(child);
    const key = isChoice ? child.field.name : child;
    byField.set(key, [...(byField.get(key) ?? []), child]);
  }
  return joined(node.join, [...byField.values()].map(either));
}

function isWholeValue(term) {
  const { field, op, value } = term;
  if (!field || isComparison(term) || value === "*") return false;
  return op === "=" || field === LEVEL || field.source === "label" || NUMBER.test(value);
}

/** Return the query with a matcher or a filter for each node. */
function queryOf(logql, required) {
  let query = logql;
  const late = [];
  for (const node of required) {
    const terms = partsJoinedBy("or", node);
    const isPlain = !node.children || terms.every((term) => !term.children && !term.isNegated);
    if (isPlain && terms.every((term) => !term.field)) query = withStage(query, lineFilter(terms));
    else if (isPlain && fitsSelector(terms, query)) {
      query = withMatcher(query, terms[0].field.name, ...matchOfAny(terms));
    } else if (termsOf(node).every((term) => term.field === LEVEL)) {
      query = withStage(query, `| ${labelFilter(node)}`);
    } else late.push(node);
  }
  // Parsers come last, so that they see only the lines that the cheap filters keep.
  if (late.flatMap(termsOf).some(({ field }) => field?.source === "parsed"))
    query = withParsers(query);
  return late.flatMap(stagesOf).reduce(withStage, query);
}

/** Return whether terms are values of one label, which the selector does not restrict yet. */
function fitsSelector(terms, query) {
  const { field } = terms[0];
  const isTaken = partsOf(query).matchers.some(
    ({ name, value }) => name === field?.name && value !== ".+",
  );
  const isValue = (term) => term.field === field && term.value && !isComparison(term);
  return field?.source === "label" && !isTaken && terms.every(isValue);
}

function stagesOf(node) {
  if (isComparison(node) && !node.isNegated)
    return [`| ${comparison(node.field.name, node.op, node.value)}`, '| __error__=""'];
  const terms = termsOf(node);
  const stages = [`| ${labelFilter(node)}`];
  if (terms.some(isComparison)) stages.push(DROP_ERRORS);
  if (terms.every(({ field }) => field)) return stages;
  return [LINE_STAGES[0], ...stages, LINE_STAGES[1]];
}

/** Return the field that a term names, null if the term is text such as `Pay.java:42`.
 * @param {Field[]} fields
 * @returns {Field | null}
 */
function fieldFor(term, fields) {
  if (isComparison(term) && !QUANTITIES.some((form) => isLike(form, term.value))) return null;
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

/** Return the regular expression of a term that is text. */
function regexOf({ text, name, op, value }) {
  // Match `name:value` as JSON or logfmt text. Field names are known only from a sample of lines,
  // so `name` may be a rare field that the sample missed.
  const isPair = op === ":" || op === "=";
  return isPair ? spelled(name) + PAIR_SIGN + spelled(value) : spelled(text);
}

/** Return the regex of a text as it is, and as JSON writes it with `\uXXXX`, in either case. */
function spelled(text) {
  const hexOf = (unit) => unit.charCodeAt(0).toString(16).padStart(4, "0");
  const escapeOf = (unit) => {
    const cases = [unit, unit.toLowerCase(), unit.toUpperCase()].filter(
      ({ length }) => length === 1,
    );
    return `\\\\u(?:${[...new Set(cases.map(hexOf))].join("|")})`;
  };
  return escaped(text).replace(
    NOT_ASCII,
    (run) => `(?:${run}|${run.split("").map(escapeOf).join("")})`,
  );
}

/** Return the filter for lines with any of the terms, or without a single negated term. */
function lineFilter(terms) {
  const [{ text, isNegated }] = terms;
  if (terms.length === 1 && text.toLowerCase() === text.toUpperCase() && !text.match(NOT_ASCII)) {
    return `${isNegated ? "!=" : "|="} ${quote(text)}`;
  }
  return `${isNegated ? "!~" : "|~"} ${quote(`(?i)${terms.map(regexOf).join("|")}`)}`;
}

/** @returns {[op: string, value: string]} */
function matchOfAny(terms) {
  const matches = terms.map(matchOf);
  const regexes = matches.map(([op, value]) => (op === "=" ? escaped(value) : `(${value})`));
  return terms.length === 1 ? matches[0] : ["=~", regexes.join("|")];
}

/** Return the LogQL operator and value for a `name=value` or `name:value` term.
 *
 * `=` is exact. `:` ignores case, supports `*` wildcards, and finds whole words in a field's text.
 * @returns {[op: string, value: string]}
 */
function matchOf({ op, value, isNegated, field: { source } }) {
  if (op === "=" || NUMBER.test(value)) return [isNegated ? "!=" : "=", value];
  const sign = isNegated ? "!~" : "=~";
  if (value === "*") return [sign, ".+"];
  const body = value.split("*").map(escaped).join(".*");
  if (source === "label") return [sign, `(?i)${body}`];
  const [left, right] = [/^\w/, /\w$/].map((edge) => (edge.test(value) ? "\\b" : ""));
  return [sign, `(?is).*${left}${body}${right}.*`];
}

function labelFilter(node) {
  const { children, field, isNegated, value } = node;
  if (children) {
    const enclosed = (child) =>
      child.children || isComparison(child) ? `(${labelFilter(child)})` : labelFilter(child);
    return children.map(enclosed).join(` ${node.join} `);
  }
  if (!field) return LINE + (isNegated ? "!~" : "=~") + quote(`(?is).*${regexOf(node)}.*`);
  if (field === LEVEL) return levelFilter(value, isNegated);
  if (!isComparison(node)) {
    const [op, operand] = matchOf(node);
    return field.name + op + quote(operand);
  }
  // A comparison passes a value that it cannot convert, so the value's form is tested first.
  const form = quote(QUANTITIES.find((each) => isLike(each, value)));
  if (!isNegated) return `${field.name}=~${form} and ${comparison(field.name, node.op, value)}`;
  const opposite = { ">": "<=", ">=": "<", "<": ">=", "<=": ">" }[node.op];
  return `${field.name}!~${form} or ${comparison(field.name, opposite, value)}`;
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
