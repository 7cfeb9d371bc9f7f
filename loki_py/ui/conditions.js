/** A query's matchers and stages as users think of them, without those that only support others. */

import { withLevelNames } from "./levels.js";
import {
  ALL,
  DROP_ERRORS,
  LINE,
  LINE_STAGES,
  partsOf,
  quote,
  replaced,
  SEPARATOR,
  tokensOf,
  unquote,
} from "./logql.js";
import { PAIR_SIGN, QUANTITIES } from "./search.js";

const SIGNS = { "=": "=", "!=": "≠", "=~": "like", "!~": "not like", ">=": "≥", "<=": "≤" };
const FILTERS = {
  "|=": "contains",
  "!=": "does not contain",
  "|~": "matches",
  "!~": "does not match",
  "|>": "looks like",
  "!>": "does not look like",
};
const OPERATOR = /^(=[=~]?|![=~]|[<>]=?)$/;
const GUARD = /^\|\s*__error__\s*(=\s*""|!=\s*"LabelFilterErr")$/;
const PARSER = /^\| (json$|logfmt$|regexp )/;
/** A search also finds text as JSON escapes it. */
const OR_ESCAPED = /\(\?:([^|()]+)\|(?:\\\\u\(\?:[0-9a-f|]+\))+\)/g;
const STRING = /"(?:\\.|[^"\\])*"|`[^`]*`/.source;
const PATTERN_TEST = new RegExp(
  String.raw`(\w+) ?(!?=) ?pattern\((${STRING})((?:, ?(?:${STRING}))*)\)`,
  "g",
);

/** Return the conditions of a query's first selector and its pipeline, in their order.
 * @returns {Condition[]}
 */
export function conditionsOf(query) {
  const { matchers = [], stages = [] } = partsOf(query) ?? {};
  /** @type {Condition[]} */
  const conditions = matchers
    .filter(({ start, end }) => `{${query.slice(start, end)}}` !== ALL)
    .map((test) => ({ ...test, text: testName(test), tests: [test], isMatcher: true }));
  for (const [at, stage] of stages.entries()) {
    const [last, { start, end }] = [conditions.at(-1), stage];
    const followsTest = last?.tests.length && last.end === stages[at - 1]?.end;
    if (GUARD.test(stage.text) && followsTest) last.end = end;
    else if (!isSupport(stages, at)) {
      const tests = testsIn(stage);
      conditions.push({ start, end, text: stageName(stage), tests, isMatcher: false });
    }
  }
  return conditions;
}

/** Return whether a stage is one that the UI adds so that filters on fields work. */
function isSupport(stages, at) {
  const afterParsers = stages.slice(at).find(({ text }) => !PARSER.test(text));
  return (
    afterParsers?.text === DROP_ERRORS || [...LINE_STAGES, SEPARATOR].includes(stages[at].text)
  );
}

/** Return the query without a condition, and without supporting stages that are then unused. */
export function withoutCondition(query, condition) {
  const rest = replaced(query, condition);
  const { stages = [], start } = partsOf(rest) ?? {};
  const unused = stages.filter(({ text }, at) => text !== SEPARATOR && isSupport(stages, at));
  const mayUseFields = (stage) => stage.tokens[0].text === "|" && !unused.includes(stage);
  const isUsed = start > 0 || stages.some((s) => s.start > unused[0]?.start && mayUseFields(s));
  return isUsed ? rest : unused.reduceRight((text, stage) => replaced(text, stage), rest);
}

/** Return what a stage asks of fields. An `unwrap` has no operator.
 * @returns {FieldTest[]}
 */
function testsIn({ tokens, start, end }) {
  const [first, second] = tokens;
  if (first.text === "|~" && tokens.length === 2) {
    const [name, value] = unquote(second.text).split(PAIR_SIGN).map(literalOf);
    return name && value ? [{ name, op: ":", value, start, end }] : [];
  }
  if (second?.text === "unwrap") {
    const field = tokens.findLast(({ kind }) => kind === "name");
    return [{ ...field, name: field.text, op: "", value: "" }];
  }
  const isFilter = first.text === "|" && (second?.text === "(" || OPERATOR.test(tokens[2]?.text));
  const tests = isFilter ? comparisonsIn(tokens) : [];
  return tests.filter(({ name }) => name !== LINE && !name.startsWith("__error"));
}

const comparisonsIn = (tokens) =>
  tokens.flatMap(({ kind, text: name, start }, at) => {
    const [op, next, afterNext] = tokens.slice(at + 1, at + 4);
    const last = next?.text === "-" ? afterNext : next;
    if (kind !== "name" || !OPERATOR.test(op?.text) || !last || last.text === "pattern") return [];
    const number = last === next ? last.text : `-${last.text}`;
    const value = last.kind === "string" ? unquote(last.text) : number;
    return { name, op: op.text, value, start, end: last.end };
  });

/** Return the text that a regex matches, with `*` for any text; "" if it is not that simple. */
export function literalOf(regex) {
  const body = regex
    .replace(/^\(\?[is]+\)/, "")
    .replace(OR_ESCAPED, "$1")
    .replace(/^(\.\*)?\(\?s:(.*)\)(\.\*)?$/s, "$1$2$3");
  if (!/^(\\[\Wb]|\\S\+|\.\*|[^\\.*+?^${}()|[\]])+$/.test(body)) return "";
  return body.replace(/\\S\+|\\(.)|\.\*/g, (_, letter = "*") => (letter === "b" ? "" : letter));
}

function testName({ name, op, value }) {
  if (op[1] === "~" && value === ".+") return `has ${op === "=~" ? "" : "no "}${name}`;
  const text = (op[1] === "~" && literalOf(value.replace(PAIR_SIGN, ":"))) || value;
  const [, inner] = (text !== value && /^\*(.+)\*$/s.exec(text)) || [];
  const subject = name === LINE ? "line" : name;
  if (inner) return `${subject} ${FILTERS[op === "=~" ? "|=" : "!="]} ${inner}`;
  return `${subject} ${SIGNS[op] ?? op} ${text || '""'}`;
}

function stageName({ tokens, text }) {
  const [first, ...rest] = tokens;
  if (GUARD.test(text)) return "parsed without errors";
  if (first.text === "|") return filterName(withLevelNames(text).slice(1).trim());
  const operand = rest.map((each) => (each.kind === "string" ? unquote(each.text) : each.text));
  const literal = first.text[1] === "~" && literalOf(operand.join(" ").replace(PAIR_SIGN, ":"));
  return literal
    ? `${FILTERS[`${first.text[0]}=`]} ${literal}`
    : `${FILTERS[first.text]} ${operand.join(" ")}`;
}

function filterName(logql) {
  // A search tests the form of a value before it compares it.
  const text = QUANTITIES.map(quote)
    .reduce(
      (each, form) =>
        each.replaceAll(`=~${form} and `, "\0").replaceAll(`!~${form}`, " is no number"),
      logql,
    )
    .replace(/\w+\0/g, "");
  return comparisonsIn(tokensOf(text).filter(({ kind }) => kind !== "space"))
    .reduceRight((each, test) => replaced(each, test, testName(test)), text)
    .replace(PATTERN_TEST, patternName);
}

function patternName(_, name, op, first, others) {
  const text = unquote(first).replace(
    /<(#|_|\*|\.\.\.|error|color|<)>/g,
    (_, mark) => ({ error: ": ", color: "", "<": "<" })[mark] ?? "*",
  );
  const subject = name.startsWith("__") ? "" : `${name} `;
  return `${subject}${FILTERS[op === "=" ? "|>" : "!>"]} ${text || '""'}${others && " or others"}`;
}
