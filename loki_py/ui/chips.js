/** The query builder: a chip for each condition, and a button to add more. */

import { conditionsOf } from "./conditions.js";
import { button, byId, el } from "./dom.js";

const menus = () => import("./menus.js");
const host = byId("chips");

/** Draw the chips of a query; a click calls `change` with the edited query. */
export function drawChips(query, change) {
  const chipOf = (condition) => {
    const { text, tests, isMatcher } = condition;
    const another = async ({ currentTarget }) =>
      (await menus()).chooseValue(currentTarget, tests[0].name, query, change);
    const remove = async () => (await import("./corrections.js")).removeCondition(query, condition);
    return el(
      "span.chip",
      isMatcher ? button(text, another, { title: "Choose another value" }) : el("span", text),
      button("×", remove, { "aria-label": `Remove ${text}` }),
    );
  };
  const add = async ({ currentTarget }) => (await menus()).addFilter(currentTarget, query, change);
  host.replaceChildren(
    ...conditionsOf(query).map(chipOf),
    button("+ filter", add, { id: "add-filter", class: "chip" }),
  );
}
