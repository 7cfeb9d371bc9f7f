/** The query bar: colours, completion, and errors where they are. */

import { completionsAt } from "./complete.js";
import { byId, el, inputById } from "./dom.js";
import { PARSERS, wordsOf } from "./logql.js";

const OPTIONS_MAX = 50;
const area = inputById("query");
const shade = byId("shade");
const list = byId("completions");
let [wrong, options, chosen, latest, onRun] = [null, [], -1, 0, null];

/** Call `run()` when the reader wants an answer. */
export function listenToEditor(run) {
  onRun = run;
  area.addEventListener("input", () => {
    wrong = null;
    draw();
    offer();
  });
  area.addEventListener("keydown", press);
  area.addEventListener("click", offer);
  area.addEventListener("blur", close);
  area.addEventListener("scroll", () => (shade.scrollTop = area.scrollTop));
}

export const typedQuery = () => area.value;

/** Show a query, and where it is wrong: {start, end} or null. */
export function showQuery(query, place = null) {
  if (area.value !== query) area.value = query;
  wrong = place;
  area.setAttribute("aria-invalid", String(Boolean(place)));
  draw();
}

function draw() {
  const text = area.value;
  const words = wordsOf(text).map((word, at, all) => {
    const isWrong = wrong && word.start < wrong.end && word.end > wrong.start;
    const kind = word.kind === "name" ? nameKind(word, all[at - 1]) : word.kind;
    return el(`span.${kind}`, { class: isWrong ? `${kind} wrong` : kind }, word.text);
  });
  if (wrong && wrong.start >= text.length) words.push(el("span.wrong", " "));
  // A last line that is empty needs a letter to be as high as others.
  shade.replaceChildren(...words, "\u200b");
}

const nameKind = ({ text, end }, before) =>
  PARSERS.includes(text) || /^(by|without|or|and|unless|offset)$/.test(text)
    ? "keyword"
    : area.value[end] === "(" || /^(line_format|label_format|drop|keep|pattern|regexp)$/.test(text)
      ? "function"
      : before?.text === "["
        ? "number"
        : "name";

function press(event) {
  const move = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (move && options.length) {
    mark((chosen + move + options.length) % options.length);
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

async function offer() {
  const mine = ++latest;
  const at = area.selectionStart;
  const found = await completionsAt(area.value, at).catch(() => []);
  if (mine !== latest || document.activeElement !== area) return;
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

/** Return how far from the left the letter at a place is drawn. */
function leftOf(place) {
  const range = document.createRange();
  const walker = document.createTreeWalker(shade, NodeFilter.SHOW_TEXT);
  let node = walker.nextNode();
  for (; node && place > node.nodeValue.length; node = walker.nextNode())
    place -= node.nodeValue.length;
  if (!node) return 0;
  range.setStart(node, place);
  const left = range.getBoundingClientRect().left - shade.getBoundingClientRect().left;
  return Math.min(left, shade.offsetWidth - list.offsetWidth);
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
  latest += 1;
  [options, chosen] = [[], -1];
  list.hidden = true;
}
