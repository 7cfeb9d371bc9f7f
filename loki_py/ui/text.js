/** Draws a line as text: its colours, what was looked for, characters one cannot see. */

import { el } from "./dom.js";

/** Characters of a line that are drawn before somebody asks for all. */
export const DRAWN_MAX = 1_000;

// biome-ignore-start lint/suspicious/noControlCharactersInRegex: they are what is looked for
const COLOUR = /\x1b\[([\d;]*)m/g;
const HUES = ["black", "red", "green", "yellow", "blue", "magenta", "cyan", "white"];
// Control characters, those that change the direction of text, and those without width.
const UNSEEN =
  /[\0-\x08\x0a-\x1f\x7f-\x9f\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/gu;
// biome-ignore-end lint/suspicious/noControlCharactersInRegex: see above

/** Fill an element with a line; `sought` is a global expression or null. */
export function drawLine(host, line, sought, drawnMax = DRAWN_MAX) {
  const text = line.length > drawnMax ? line.slice(0, drawnMax) : line;
  const [old] = host.childNodes;
  if (!sought && text === line && text.search(UNSEEN) < 0 && old === host.lastChild && old?.data) {
    old.data = text; // most lines are plain, and this is the cheapest way
    return;
  }
  host.replaceChildren();
  for (const { part, classes } of colouredParts(text)) {
    const place = classes ? host.appendChild(el("span", { class: classes })) : host;
    drawMarked(place, part, sought);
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

function drawMarked(place, text, sought) {
  let start = 0;
  for (const found of sought ? text.matchAll(sought) : []) {
    if (!found[0]) continue;
    drawSeen(place, text.slice(start, found.index));
    drawSeen(place.appendChild(el("mark")), found[0]);
    start = found.index + found[0].length;
  }
  drawSeen(place, text.slice(start));
}

function drawSeen(place, text) {
  let start = 0;
  for (const found of text.matchAll(UNSEEN)) {
    const code = found[0].codePointAt(0);
    const hex = code.toString(16).toUpperCase();
    const shown = code < 256 ? `\\x${hex.padStart(2, "0")}` : `U+${hex}`;
    // The style sheet makes a line break real where a row has room for it.
    const mark = code === 10 ? el("span.break", el("span", "\n")) : el("span.unseen", shown);
    const isCrLf = code === 13 && text[found.index + 1] === "\n";
    place.append(text.slice(start, found.index), isCrLf ? "" : mark);
    start = found.index + found[0].length;
  }
  if (start < text.length) place.append(text.slice(start));
}
