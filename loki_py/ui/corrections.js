/** Changes or removes a condition, and runs the query. A search stays a search. */

import { searchableFields } from "./complete.js";
import { conditionsOf, withoutCondition } from "./conditions.js";
import { escaped, quote, replaced, withStage } from "./logql.js";
import { splitSearch, translate } from "./search.js";
import { go, state } from "./state.js";
import { parseSearch, termsOf } from "./terms.js";

/** A longer search becomes LogQL when a condition is removed. */
const WORDS_MAX = 30;

/** @param {Condition} condition */
export async function removeCondition(query, condition) {
  const rest = withoutCondition(query, condition);
  go((await searchFor(rest)) ?? { query: rest });
}

/** Return the state of the typed search without some adjacent words, if that gives the query. */
async function searchFor(query) {
  const { logql, terms } = splitSearch(state.search);
  const words = terms.match(/\S+\s*/g) ?? [];
  const keyOf = (text) =>
    String(
      conditionsOf(text)
        .map((each) => each.text)
        .sort(),
    );
  let fields = null;
  const fieldsOf = (selector) => {
    fields ??= searchableFields(selector);
    return fields;
  };
  for (let count = 1; count <= words.length && words.length <= WORDS_MAX; count++) {
    for (let at = 0; at + count <= words.length; at++) {
      const typed = `${logql} ${words.toSpliced(at, count).join("")}`.trim();
      const found = await translate(typed, fieldsOf).catch(() => null);
      if (found && keyOf(found.query) === keyOf(query)) return found;
    }
  }
  return null;
}

/**
 * @param {Condition} condition
 * @param {FieldTest} test
 * @param {SampledField} field
 */
export async function correctField(query, condition, test, field) {
  const terms = termsOn(test);
  if (terms.length)
    return searchWith(terms, ({ text, name }) => field.name + text.slice(name.length));
  let text = query.slice(condition.start, condition.end);
  for (const { start, name } of condition.tests.toReversed()) {
    const at = start - condition.start;
    if (name === test.name) text = text.slice(0, at) + field.name + text.slice(at + name.length);
  }
  if (test.op === ":") text = `| ${field.name}=${quote(test.value)}`;
  const parsers = field.stages ? `${field.stages} ` : "";
  const isMoved = condition.isMatcher && field.source !== "label";
  go({
    query: isMoved
      ? withStage(replaced(query, condition), `${parsers}| ${text}`)
      : replaced(query, condition, parsers + text),
  });
}

/**
 * @param {Condition} condition
 * @param {FieldTest} test
 */
export async function correctValue(query, condition, test, value) {
  const terms = termsOn(test);
  if (terms.length === 1 && !terms[0].isNegated) {
    const typed = /^[\w./-]+$/.test(value) ? value : `"${value.replace(/["\\]/g, "\\$&")}"`;
    return searchWith(terms, ({ name }) => `${name}=${typed}`);
  }
  const equality = `${test.name}=${quote(value)}`;
  go({ query: replaced(query, condition, condition.isMatcher ? equality : `| ${equality}`) });
}

/** Return the typed terms from which a test was translated. */
function termsOn(test) {
  const { terms } = splitSearch(state.search);
  const plain = (name) =>
    name
      .replace(/\W/g, "_")
      .toLowerCase()
      .replace(/^(service)_name$|^detected_(level)$/, "$1$2");
  return (terms ? termsOf(parseSearch(terms)) : []).filter(
    ({ name, text }) => name && plain(name) === plain(test.name) && terms.includes(text),
  );
}

async function searchWith(changed, textOf) {
  const { logql, terms } = splitSearch(state.search);
  const placeOf = ({ text }) => new RegExp(`(?<=(^|[\\s(])-?)${escaped(text)}(?=$|[\\s)])`);
  const typed = changed.reduce(
    (all, each) => all.replace(placeOf(each), () => textOf(each)),
    terms,
  );
  go(await translate(`${logql} ${typed}`.trim(), searchableFields));
}
