/** The keyboard shortcuts. */

import { contextStateOf } from "./detail.js";
import { byId, copy, el, keys } from "./dom.js";
import { openDialog } from "./popup.js";
import { scaleRange, shiftRange } from "./range.js";
import { list } from "./reading.js";
import { go, state } from "./state.js";

const ARROWS = { ArrowDown: "j", ArrowUp: "k" };

const withChosen = (act) => () => list.entries[list.chosen] && act(list.entries[list.chosen]);
const closeLine = () => list.choose(list.opened, { isOpen: false });
const keyRow = ([key, action]) => el("div", el("dt", keys(key)), el("dd", action[0]));

/** Act on keys that are pressed outside of input fields. */
export function listenToKeys({ toggleLive, refresh, openViews, openAlert, leaveView }) {
  /** @type {Record<string, [description: string, act: () => unknown]>} */
  const actions = {
    "/": ["search", () => byId("query").focus()],
    j: ["next line", () => list.choose(list.chosen + 1, { isOpen: false })],
    k: ["previous line", () => list.choose(Math.max(0, list.chosen - 1), { isOpen: false })],
    Enter: [
      "open or close a line",
      () => list.choose(list.chosen, { isOpen: list.opened !== list.chosen }),
    ],
    c: ["show context", withChosen((entry) => contextStateOf(entry).then(go))],
    y: ["copy line", withChosen(({ line }) => copy(line))],
    g: ["first line", () => list.choose(0)],
    G: ["last line", () => list.choose(list.entries.length - 1)],
    t: ["toggle live tail", toggleLive],
    w: ["wrap long lines", () => go({ wrap: state.wrap ? "" : "1" })],
    "[": ["earlier", () => shiftRange(-1)],
    "]": ["later", () => shiftRange(1)],
    "+": ["zoom in", () => scaleRange(0.5)],
    "-": ["zoom out", () => scaleRange(2)],
    r: ["run again", refresh],
    a: ["alert on this search", openAlert],
    v: ["saved views and history", openViews],
    Escape: [
      "close the line, or go back to the lines",
      () => (state.view === "lines" ? closeLine() : leaveView()),
    ],
    "?": [
      "show this help",
      () => openDialog("Keys", el("dl.keys", Object.entries(actions).map(keyRow))),
    ],
  };
  addEventListener("keydown", (event) => {
    const target = /** @type {Element} */ (event.target);
    const isTyping = target.closest("input, textarea, select, dialog, [popover]");
    const key = (target.closest("#lines") && ARROWS[event.key]) || event.key;
    // Buttons and links handle Enter themselves.
    const isTaken = event.key === "Enter" && target.closest("button, a, summary");
    if (isTyping || isTaken || event.ctrlKey || event.metaKey || event.altKey || !actions[key])
      return;
    event.preventDefault();
    actions[key][1]();
  });
}
