/** The menus that add a filter to a query, or choose one of its fields. */

import { labelNames, labelValues } from "./complete.js";
import { el, link } from "./dom.js";
import { estimateOf, insightsOf, topValuesOf } from "./insights.js";
import { ALL, logPart, quote, withMatcher, withStage, withValue } from "./logql.js";
import { choose, item, openMenu } from "./popup.js";
import { state } from "./state.js";
import { rangeOf } from "./time.js";

const OPTIONS_MAX = 200;

/** Open the menu that adds a text, label or field filter. */
export function addFilter(anchor, query, change) {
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

/** Let the user choose the value of a label for the selector. */
export function chooseValue(anchor, name, query, change) {
  choose(anchor, {
    label: `Value of ${name}`,
    load: async (typed) =>
      matching(await labelValues(name, query), typed).map((text) => ({ text })),
    onChoose: ({ text }) => change(withMatcher(query, name, "=", text)),
  });
}

/** Let the user choose a label or a field of a query's lines.
 * @param {(field: SampledField) => void} onField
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
