/** The query editor: syntax highlighting, completion and inline error marks. */

import { completionsAt } from "./complete.js";
import { byId, el, inputById } from "./dom.js";
import { PARSERS, tokensOf } from "./logql.js";

const OPTIONS_MAX = 50;
const area = inputById("query");
const overlay = byId("shade");
const list = byId("completions");
let [errorSpan, options, chosen, latestRequestId, onRun, onLeave] = [null, [], -1, 0, null, null];

/** Attach the editor's event listeners: `run()` submits, and `leave()` moves on to the results. */
export function listenToEditor(run, leave) {
  [onRun, onLeave] = [run, leave];
  area.addEventListener("input", () => {
    errorSpan = null;
    draw();
    showCompletions();
  });
  area.addEventListener("keydown", onKeyDown);
  area.addEventListener("click", showCompletions);
  area.addEventListener("blur", close);
  area.addEventListener("scroll", () => (overlay.scrollTop = area.scrollTop));
}

export const typedQuery = () => area.value;

/** Show a query and mark the span of its error: {start, end} or null. */
export function showQuery(query, place = null) {
  if (area.value !== query) area.value = query;
  errorSpan = place;
  area.setAttribute("aria-invalid", String(Boolean(place)));
  draw();
}

function draw() {
  const text = area.value;
  const tokens = tokensOf(text).map((token, at, all) => {
    const isError = errorSpan && token.start < errorSpan.end && token.end > errorSpan.start;
    const kind = token.kind === "name" ? nameKind(token, all[at - 1]) : token.kind;
    return el(`span.${kind}`, { class: isError ? `${kind} wrong` : kind }, token.text);
  });
  if (errorSpan && errorSpan.start >= text.length) tokens.push(el("span.wrong", " "));
  // The zero-width space gives an empty last line its full height.
  overlay.replaceChildren(...tokens, "\u200b");
}

const nameKind = ({ text, end }, before) =>
  PARSERS.includes(text) || /^(by|without|or|and|unless|offset|AND|OR|NOT)$/.test(text)
    ? "keyword"
    : area.value[end] === "(" || /^(line_format|label_format|drop|keep|pattern|regexp)$/.test(text)
      ? "function"
      : before?.text === "["
        ? "number"
        : "name";

function onKeyDown(event) {
  const move = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (move && options.length) {
    mark((chosen + move + options.length) % options.length);
  } else if (move > 0 && area.selectionStart === area.value.length) {
    onLeave();
  } else if (event.key === "Tab" && options.length && !event.shiftKey) {
    accept(options[Math.max(0, chosen)]);
  } else if (event.key === "Enter" && !event.shiftKey) {
    if (chosen >= 0 && !event.ctrlKey) accept(options[chosen]);
    else {
      close();
      onRun();
    }
  } else if (event.key === "Escape") {
    if (options.length) close();
    else area.blur();
  } else return;
  event.preventDefault();
}

async function showCompletions() {
  const requestId = ++latestRequestId;
  const at = area.selectionStart;
  const found = await completionsAt(area.value, at).catch(() => []);
  if (requestId !== latestRequestId || document.activeElement !== area) return;
  options = found.slice(0, OPTIONS_MAX);
  list.hidden = !options.length;
  list.replaceChildren(
    ...options.map((option, place) =>
      el(
        "li",
        {
          ...{ id: `completion-${place}`, role: "option", "aria-selected": "false" },
          onpointerdown: (event) => {
            event.preventDefault();
            accept(option);
          },
        },
        option.text,
        el("span.note", option.note ?? ""),
      ),
    ),
  );
  chosen = -1;
  area.removeAttribute("aria-activedescendant");
  if (options.length) list.style.left = `${leftOf(options[0].start)}px`;
}

/** Return the horizontal position in pixels of the character at an offset. */
function leftOf(place) {
  const range = document.createRange();
  const walker = document.createTreeWalker(overlay, NodeFilter.SHOW_TEXT);
  let node = walker.nextNode();
  for (; node && place > node.nodeValue.length; node = walker.nextNode())
    place -= node.nodeValue.length;
  if (!node) return 0;
  range.setStart(node, place);
  const left = range.getBoundingClientRect().left - overlay.getBoundingClientRect().left;
  return Math.min(left, overlay.offsetWidth - list.offsetWidth);
}

function mark(at) {
  list.children[chosen]?.setAttribute("aria-selected", "false");
  chosen = at;
  list.children[at].setAttribute("aria-selected", "true");
  list.children[at].scrollIntoView({ block: "nearest" });
  area.setAttribute("aria-activedescendant", `completion-${at}`);
}

function accept({ start, end, text, insert = text }) {
  area.setRangeText(insert, start, end, "end");
  area.dispatchEvent(new Event("input"));
}

function close() {
  latestRequestId += 1;
  [options, chosen] = [[], -1];
  list.hidden = true;
}
