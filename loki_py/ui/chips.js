/** The query builder: a chip for each matcher and stage, and menus to add more. */

import { labelNames, labelValues } from "./complete.js";
import { button, byId, el, link } from "./dom.js";
import { estimateOf, insightsOf, topValuesOf } from "./insights.js";
import { withLevelNames } from "./levels.js";
import {
  ALL,
  DROP_ERRORS,
  LINE_STAGES,
  logPart,
  partsOf,
  quote,
  replaced,
  unquote,
  withMatcher,
  withStage,
  withValue,
} from "./logql.js";
import { choose, item, openMenu } from "./popup.js";
import { state } from "./state.js";
import { rangeOf } from "./time.js";

const OPTIONS_MAX = 200;
const host = byId("chips");
const SIGNS = { "=": "=", "!=": "≠", "=~": "like", "!~": "not like", ">=": "≥", "<=": "≤" };
const FILTERS = {
  "|=": "contains",
  "!=": "does not contain",
  "|~": "matches",
  "!~": "does not match",
  "|>": "looks like",
  "!>": "does not look like",
};

/** Draw the chips of a query; a click calls `change` with the edited query. */
export function drawChips(query, change) {
  const { matchers = [], stages = [] } = partsOf(query) ?? {};
  const chip = (part, text, onclick) =>
    el(
      "span.chip",
      onclick ? button(text, onclick, { title: "Choose another value" }) : el("span", text),
      button("×", () => change(replaced(query, part)), { "aria-label": `Remove ${text}` }),
    );
  const ofMatcher = (matcher) => {
    const { name, op, value } = matcher;
    const another = ({ currentTarget }) => chooseValue(currentTarget, name, query, change);
    return chip(matcher, `${name} ${SIGNS[op] ?? op} ${value}`, another);
  };
  const add = ({ currentTarget }) => addFilter(currentTarget, query, change);
  const isChosen = ({ start, end }) => `{${query.slice(start, end)}}` !== ALL;
  host.replaceChildren(
    ...matchers.filter(isChosen).map(ofMatcher),
    ...stages
      .filter(({ text }) => ![DROP_ERRORS, ...LINE_STAGES].includes(text))
      .map((stage) => chip(stage, stageName(stage))),
    button("+ filter", add, { id: "add-filter", class: "chip" }),
  );
}

function stageName({ tokens, text }) {
  if (withLevelNames(text) !== text) return withLevelNames(text).slice(1).trim();
  const label = FILTERS[tokens[0].text];
  if (label) {
    const texts = tokens
      .slice(1)
      .map(({ kind, text: word }) => (kind === "string" ? unquote(word) : word));
    // Show a case-insensitive regex of literal text, as a search produces it, as plain text.
    const [, literal] = /^\(\?i\)((?:\\\W|[^\\.*+?^${}()|[\]])+)$/.exec(texts.join(" ")) ?? [];
    if (literal && tokens[0].text[1] === "~") {
      return `${FILTERS[`${tokens[0].text[0]}=`]} ${literal.replace(/\\(.)/g, "$1")}`;
    }
    return `${label} ${texts.join(" ")}`;
  }
  const inner = text.replace(/^\|\s*/, "");
  const compared = /^(\w+)\s*(=~|!~|!=|>=|<=|==|=|>|<)\s*("(?:\\.|[^"\\])*"|[\w.]+)$/.exec(inner);
  if (!compared) return inner;
  const [, name, op, value] = compared;
  return `${name} ${SIGNS[op] ?? op} ${value[0] === '"' ? unquote(value) : value}`;
}

/** Open the menu that adds a text, label or field filter. */
function addFilter(anchor, query, change) {
  const word = el("input", {
    placeholder: "Lines that contain…",
    "aria-label": "Lines that contain",
  });
  const add = (sign) => {
    if (!word.value) return;
    menu.hidePopover();
    change(withStage(query, `${sign} ${quote(word.value)}`));
  };
  const form = el(
    "form",
    word,
    el("button.primary", "Add"),
    link("Exclude", () => add("!=")),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    add("|=");
  });
  const withField = (field) => chooseFieldValue(anchor, field, query, change);
  const later = (act) => () => setTimeout(act);
  const menu = openMenu(
    anchor,
    form,
    item(
      "By label…",
      later(() => chooseLabel(anchor, query, change)),
    ),
    item(
      "By field…",
      later(() => chooseField(anchor, query, withField)),
    ),
  );
}

const matching = (names, typed) =>
  names.filter((name) => name.toLowerCase().includes(typed.toLowerCase()));

function chooseLabel(anchor, query, change) {
  choose(anchor, {
    label: "Label",
    load: async (typed) => matching(await labelNames(), typed).map((text) => ({ text })),
    onChoose: ({ text }) => setTimeout(() => chooseValue(anchor, text, query, change)),
  });
}

function chooseValue(anchor, name, query, change) {
  choose(anchor, {
    label: `Value of ${name}`,
    load: async (typed) =>
      matching(await labelValues(name, query), typed).map((text) => ({ text })),
    onChoose: ({ text }) => change(withMatcher(query, name, "=", text)),
  });
}

/** Let the user choose a label or a field of a query's lines.
 * @param {(field: Field) => void} onField
 */
export function chooseField(anchor, query, onField) {
  const found = insightsOf("fields", logPart(query || ALL), rangeOf(state), undefined, {
    limit: 1,
    field_limit: OPTIONS_MAX,
  });
  const load = async (typed) =>
    (await found).fields
      .filter(({ name }) => matching([name], typed).length)
      .map((field) => ({ text: field.name, note: field.source, field }));
  choose(anchor, {
    label: "Field",
    load,
    onChoose: ({ field }) => setTimeout(() => onField(field)),
  });
}

function chooseFieldValue(anchor, field, query, change) {
  const found = topValuesOf(
    logPart(query || ALL),
    field.name,
    rangeOf(state),
    undefined,
    OPTIONS_MAX,
  );
  const load = async (typed) => {
    const { values, sampled } = await found;
    const matches = values.filter(({ value }) => matching([value], typed).length);
    return matches.map(({ value, lines }) => ({ text: value, note: estimateOf(lines, sampled) }));
  };
  const onChoose = ({ text }) => change(withValue(query, field, text));
  choose(anchor, { label: `Value of ${field.name}`, load, onChoose });
}
