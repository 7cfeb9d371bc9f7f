/** Partial responses: the user's choice to accept them, and the notice that marks them.
 *
 * The choice is in neither the URL nor localStorage, so a link or a reload never repeats it. */

import { button, byId, el, link } from "./dom.js";

const PARAMETER = "allow_partial_response";
const WARNING_PREFIX = "partial response: ";

let isChosen = false;

/** The parameters of a request that must fail rather than be partial. */
export const STRICT = { [PARAMETER]: "false" };

/** Return the parameters that state the user's choice. */
export const chosenParams = () => (isChosen ? { [PARAMETER]: "true" } : {});

/** Return whether a warning says that its response is partial. */
export const saysPartial = (warning) => warning.startsWith(WARNING_PREFIX);

/** Return whether the page shows something partial. */
export const isMarked = () => !byId("partial").hidden;

/** Mark the whole page as partial. */
export function mark(warning) {
  byId("partial").replaceChildren(
    el("b", "Partial result: "),
    `${warning.slice(WARNING_PREFIX.length)} `,
    isChosen ? link("Require complete results", () => choose(false)) : "",
  );
  byId("partial").hidden = false;
}

/** Remove the mark; the caller removes the results. */
export function unmark() {
  byId("partial").hidden = true;
}

/** Stop asking for partial responses. */
export function forgetChoice() {
  isChosen = false;
}

/** Return the button that accepts partial responses; "" if it would not avoid the error. */
export const offerFor = ({ status, message }) =>
  status >= 500 && message.includes(`${PARAMETER}=true`)
    ? button("Show what is there", () => choose(true), { class: "offer" })
    : "";

function choose(isWanted) {
  isChosen = isWanted;
  dispatchEvent(new CustomEvent("partial-chosen"));
}
