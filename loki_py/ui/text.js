/** Renders a log line with ANSI colours, search highlights and escaped invisible characters. */

import { el } from "./dom.js";
import { LONG_ID } from "./ids.js";

/** The maximum number of characters drawn for a line that is neither wrapped nor opened. */
export const DRAWN_MAX = 1_000;

// biome-ignore-start lint/suspicious/noControlCharactersInRegex: matching them is the purpose
const COLOUR = /\x1b\[([\d;]*)m/g;
const HUES = ["black", "red", "green", "yellow", "blue", "magenta", "cyan", "white"];
// Control characters, bidirectional controls and zero-width characters.
const INVISIBLE =
  /[\0-\x08\x0a-\x1f\x7f-\x9f\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/gu;
// biome-ignore-end lint/suspicious/noControlCharactersInRegex: see above

/** Fill an element with a line; `highlight` is a global regex or null. */
export function drawLine(host, line, highlight, drawnMax = DRAWN_MAX) {
  const text = line.length > drawnMax ? line.slice(0, drawnMax) : line;
  const [old] = host.childNodes;
  if (
    !highlight &&
    text === line &&
    text.search(INVISIBLE) < 0 &&
    text.search(LONG_ID) < 0 &&
    old === host.lastChild &&
    old?.data
  ) {
    old.data = text; // most lines are plain, and this is the fast path
    return;
  }
  host.replaceChildren();
  for (const { part, classes } of colouredParts(text)) {
    const place = classes ? host.appendChild(el("span", { class: classes })) : host;
    drawHighlighted(place, part, highlight);
  }
  if (text !== line) host.append(el("span.more", ` … ${line.length - drawnMax} more`));
}

function* colouredParts(text) {
  if (!text.includes("\x1b[")) return yield { part: text, classes: "" };
  let [start, style] = [0, {}];
  for (const found of text.matchAll(COLOUR)) {
    if (found.index > start)
      yield { part: text.slice(start, found.index), classes: classesOf(style) };
    style = styleAfter(style, found[1]);
    start = found.index + found[0].length;
  }
  if (start < text.length) yield { part: text.slice(start), classes: classesOf(style) };
}

const classesOf = ({ hue = "", bold = false }) =>
  [hue && `ansi-${hue}`, bold && "ansi-bold"].filter(Boolean).join(" ");

function styleAfter(style, codes) {
  const next = { ...style };
  const numbers = codes.split(";").map(Number);
  while (numbers.length) {
    const code = numbers.shift();
    if (code === 0) Object.assign(next, { hue: "", bold: false });
    else if (code === 1) next.bold = true;
    else if (code === 22) delete next.bold;
    else if (code === 39) delete next.hue;
    else if (code === 38 || code === 48) numbers.splice(0, numbers[0] === 5 ? 2 : 4);
    else if ((code >= 30 && code < 38) || (code >= 90 && code < 98)) next.hue = HUES[code % 10];
  }
  return next;
}

function drawHighlighted(place, text, highlight) {
  let start = 0;
  for (const found of highlight ? text.matchAll(highlight) : []) {
    if (!found[0]) continue;
    drawWithIds(place, text.slice(start, found.index));
    drawEscaped(place.appendChild(el("mark")), found[0]);
    start = found.index + found[0].length;
  }
  drawWithIds(place, text.slice(start));
}

/** The style sheet shortens a `span.id` in the list; its whole text can still be copied. */
function drawWithIds(place, text) {
  let start = 0;
  for (const found of text.matchAll(LONG_ID)) {
    drawEscaped(place, text.slice(start, found.index));
    place.append(el("span.id", found[0]));
    start = found.index + found[0].length;
  }
  drawEscaped(place, text.slice(start));
}

function drawEscaped(place, text) {
  let start = 0;
  for (const found of text.matchAll(INVISIBLE)) {
    const code = found[0].codePointAt(0);
    const hex = code.toString(16).toUpperCase();
    const shown = code < 256 ? `\\x${hex.padStart(2, "0")}` : `U+${hex}`;
    // The style sheet renders a newline's `span.break` as a real line break in wrapped rows.
    const mark = code === 10 ? el("span.break", el("span", "\n")) : el("span.unseen", shown);
    const isCrLf = code === 13 && text[found.index + 1] === "\n";
    place.append(text.slice(start, found.index), isCrLf ? "" : mark);
    start = found.index + found[0].length;
  }
  if (start < text.length) place.append(text.slice(start));
}
