/** A virtualized list of log lines: only the visible rows are in the DOM. */

import { el, link } from "./dom.js";
import { cellValue, summarize, summaryOf } from "./parse.js";
import { drawLine } from "./text.js";
import { dayOf, msOf, stampOf } from "./time.js";

const ROW_PX = 21;
const TEXT_LINE_PX = 19;
/** Matches narrow windows, where the message has its own line; style.css has this breakpoint. */
const narrow = matchMedia("(max-width: 700px)");
const OVERSCAN_ROWS = 6;
const WRAPPED_CHARS_MAX = 4_000;
const OPEN_CHARS_MAX = 100_000;
const MORE_BELOW_PX = 4_000;
const IDLE_MS = 200;
const BLOCK = 256;

/** Renders entries. Callers customize it by assigning the callback fields. */
export class LineList {
  #rows = new Map();
  #spare = [];
  #heights = new Heights();
  #unmeasured = [];
  #isDrawScheduled = false;
  #idleTimer = 0;
  #cellPx = 7.2;
  /** @type {Entry[]} */
  entries = [];
  /** @type {RegExp | null} */
  highlight = null;
  /** @type {string[]} */
  columns = [];
  isSearch = true;
  isWrapped = false;
  isRaw = false;
  /** Returns the details panel of an opened line.
   * @type {(entry: Entry) => Node | string}
   */
  detailOf = () => "";
  /** Called when the user scrolls close to the last line.
   * @type {() => void}
   */
  onEnd = () => {};
  /** Called with the entry when a line is opened, and with no argument when a line is closed.
   * @type {(entry?: Entry) => void}
   */
  onOpen = () => {};
  /** Called for a click on a column's heading.
   * @type {(name: string) => void}
   */
  onSort = () => {};

  constructor(host) {
    this.host = host;
    this.heads = host.appendChild(el("div.heads.head", { hidden: true }));
    this.space = host.appendChild(el("div.space", { role: "feed", "aria-label": "Lines" }));
    narrow.addEventListener("change", () => this.#measureAll());
    this.chosen = this.opened = -1;
    host.addEventListener("scroll", () => this.#drawSoon(), { passive: true });
    host.addEventListener("click", ({ target }) => {
      const at = [...this.#rows].find(([, row]) => row.firstChild.contains(target))?.[0];
      if (at >= 0 && getSelection().isCollapsed) this.choose(at, { isOpen: at !== this.opened });
    });
    host.addEventListener("copy", (event) => this.#copy(event));
    host.addEventListener("keyup", ({ key, target }) => {
      const at = [...this.#rows].find(([, row]) => row === target)?.[0];
      if (key === "Tab" && at >= 0 && at !== this.chosen) this.choose(at);
    });
    new ResizeObserver(() => (this.isWrapped ? this.#measureAll() : this.#drawSoon())).observe(
      host,
    );
    // The opened row changes height when branches of its JSON tree are toggled.
    this.openedObserver = new ResizeObserver(() => this.#fitOpened());
  }

  /** Replace the entries; matches of `highlight` are marked, and not folded if `isSearch`. */
  show(entries, { highlight = this.highlight, isSearch = true } = {}) {
    if (this.entries.length) this.host.scrollTop = 0;
    Object.assign(this, { highlight, isSearch, entries: [], chosen: -1, opened: -1 });
    this.#heights = new Heights();
    this.#invalidateRows();
    this.add(entries);
  }

  /** Change the display options, keeping the entries. */
  setDisplayOptions({ columns, isWrapped, isRaw, sort }) {
    const isSame =
      String(columns) === String(this.columns) &&
      isWrapped === this.isWrapped &&
      isRaw === this.isRaw;
    if (isSame && !columns.length) return;
    Object.assign(this, { columns, isWrapped, isRaw });
    this.heads.hidden = !this.columns.length;
    const stamp = el(
      "time",
      this.entries[0] ? stampOf(msOf(this.entries[0].ns), this.hasDays) : "",
    );
    const heading = (name) => {
      const order = { [name]: "ascending", [`-${name}`]: "descending" }[sort];
      return el(
        "span.cell",
        { "data-sort": order },
        link(name, () => this.onSort(name), { title: `Sort by ${name}` }),
      );
    };
    this.heads.replaceChildren(
      stamp,
      el("span.service", "service"),
      el("span.level", "level"),
      ...columns.map(heading),
    );
    this.#measureAll();
  }

  /** Add entries at the end. */
  add(entries) {
    const hadDays = this.hasDays;
    for (const entry of entries) {
      this.entries.push(entry);
      this.#heights.set(this.entries.length - 1, this.#heightOf(entry));
    }
    const [first, last] = [this.entries[0], this.entries.at(-1)];
    this.hasDays = Boolean(first) && dayOf(msOf(first.ns)) !== dayOf(msOf(last.ns));
    if (hadDays !== this.hasDays) this.#invalidateRows();
    this.#drawSoon();
  }

  /** Remove the first `count` entries without moving the visible rows. */
  dropFirst(count) {
    const removedPx = this.#heights.topOf(count);
    const [remaining, top] = [this.entries.slice(count), this.host.scrollTop];
    const [chosen, opened] = [this.chosen - count, this.opened - count];
    this.show([]);
    this.add(remaining);
    Object.assign(this, { chosen: Math.max(-1, chosen), opened: Math.max(-1, opened) });
    this.draw();
    this.host.scrollTop = top - removedPx;
  }

  /** Select a line, scroll it into view, and open or close it. */
  choose(at, { isOpen = this.opened === at } = {}) {
    if (at < 0 || at >= this.entries.length) return;
    const before = this.opened;
    const changed = new Set([this.chosen, at, before]);
    this.chosen = at;
    this.opened = isOpen ? at : before === at ? -1 : before;
    if (before >= 0 && before !== this.opened)
      this.#heights.set(before, this.#heightOf(this.entries[before]));
    for (const each of changed) this.#fill(this.#rows.get(each), each);
    this.draw();
    this.scrollToRow(at);
    this.draw();
    this.#rows.get(at)?.focus({ preventScroll: true });
    if (this.opened !== before) this.onOpen(this.entries[this.opened]);
  }

  /** Return the entries, the selection and the scroll position, for `restore`. */
  position() {
    const { entries, highlight, isSearch, chosen, opened, hasDays } = this;
    return {
      entries,
      highlight,
      isSearch,
      chosen,
      opened,
      hasDays,
      heights: this.#heights,
      top: this.host.scrollTop,
    };
  }

  /** Restore the list from a value that `position()` returned. */
  restore({ heights, top, ...shown }) {
    Object.assign(this, shown);
    this.#heights = heights;
    this.#invalidateRows();
    this.space.style.height = `${heights.topOf(this.entries.length)}px`;
    this.host.scrollTop = top;
    this.draw();
    this.#rows.get(this.chosen)?.focus({ preventScroll: true });
  }

  /** Scroll just far enough to make a line visible. */
  scrollToRow(at) {
    const [top, height] = [this.#heights.topOf(at), this.#heights.of(at)];
    const viewportPx = this.host.clientHeight;
    if (top < this.host.scrollTop) this.host.scrollTop = top;
    else if (top + height > this.host.scrollTop + viewportPx) {
      this.host.scrollTop = Math.min(top, top + height - viewportPx);
    }
  }

  /** Scroll a line to the middle. */
  centre(at) {
    this.draw();
    this.host.scrollTop = this.#heights.topOf(at) - this.host.clientHeight / 2;
  }

  #fitOpened() {
    const row = this.#rows.get(this.opened);
    if (!row || row.offsetHeight === this.#heights.of(this.opened)) return;
    this.#heights.set(this.opened, row.offsetHeight);
    this.#drawSoon();
  }

  #heightOf({ line }) {
    const minPx = narrow.matches ? ROW_PX + TEXT_LINE_PX : ROW_PX;
    if (!this.isWrapped) return minPx;
    const chars = Math.min(line.length, WRAPPED_CHARS_MAX);
    return minPx + TEXT_LINE_PX * Math.max(0, Math.ceil(chars / (this.charsPerLine || 100)) - 1);
  }

  #measureAll() {
    const stamp = narrow.matches ? 0 : this.hasDays ? 330 : 290;
    this.charsPerLine = Math.floor((this.host.clientWidth - stamp - 24) / this.#cellPx);
    for (const [at, entry] of this.entries.entries()) this.#heights.set(at, this.#heightOf(entry));
    this.#invalidateRows();
    this.#drawSoon();
  }

  /** Release all rows, so that the next draw fills them again. */
  #invalidateRows() {
    for (const [at, row] of this.#rows) this.#free(at, row);
  }

  #free(at, row) {
    this.#rows.delete(at);
    // Do not reuse a focused row: another line would inherit the focus.
    if (row.contains(document.activeElement)) row.remove();
    else this.#spare.push(row);
  }

  #drawSoon() {
    if (this.#isDrawScheduled) return;
    this.#isDrawScheduled = true;
    requestAnimationFrame(() => this.draw());
  }

  /** Draw the visible rows. */
  draw() {
    this.#isDrawScheduled = false;
    const { scrollTop, clientHeight } = this.host;
    const count = this.entries.length;
    const ends = [this.#heights.at(scrollTop), this.#heights.at(scrollTop + clientHeight)];
    // After scrolling far, draw only the visible rows. The extra rows above and below them (the
    // overscan) follow in the next frame.
    const isJump = count > 0 && !ends.some((at) => this.#rows.has(at));
    const overscan = isJump ? 0 : OVERSCAN_ROWS;
    const [first, last] = [
      Math.max(0, ends[0] - overscan),
      Math.min(count - 1, ends[1] + overscan),
    ];
    if (isJump) this.#drawSoon();
    for (const [at, row] of this.#rows) {
      if (at < first || at > last) this.#free(at, row);
    }
    for (let at = first; at <= last; at++) {
      if (this.#rows.has(at)) continue;
      // Reusing a row costs half as much as creating one.
      const row =
        this.#spare.pop() ??
        this.space.appendChild(
          el(
            "article",
            el(
              "div.head",
              el("time", " "),
              el("span.service"),
              el("span.level"),
              el("p", el("span"), el("span.rest")),
            ),
          ),
        );
      this.#rows.set(at, row);
      this.#fill(row, at);
    }
    for (const row of this.#spare.splice(0)) row.remove();
    for (const [at, row] of this.#unmeasured.splice(0)) {
      if (this.#rows.get(at) === row) this.#heights.set(at, row.offsetHeight);
    }
    const tabStop = this.#rows.has(this.chosen) ? this.chosen : ends[0];
    let top = this.#heights.topOf(first);
    for (let at = first; at <= last; at++) {
      this.#rows.get(at).tabIndex = at === tabStop ? 0 : -1;
      this.#rows.get(at).style.transform = `translateY(${top}px)`;
      top += this.#heights.of(at);
    }
    const height = this.#heights.topOf(count);
    this.space.style.height = `${height}px`;
    clearTimeout(this.#idleTimer);
    this.#idleTimer = setTimeout(() => this.#sort(), IDLE_MS);
    if (count && height - scrollTop - clientHeight < MORE_BELOW_PX) this.onEnd();
  }

  #fill(row, at) {
    if (!row) return;
    const [entry, isOpen, isChosen] = [this.entries[at], at === this.opened, at === this.chosen];
    const isWrapped = this.isWrapped || isOpen;
    const classes = [
      "row",
      `level-${entry.level}`,
      isOpen && "open",
      isChosen && "chosen",
      isWrapped && "wrapped",
      !isOpen && !this.isRaw && "folded",
    ];
    row.className = classes.filter(Boolean).join(" ");
    Object.assign(row, {
      ariaPosInSet: at + 1,
      ariaSetSize: this.entries.length,
    });
    const head = row.firstChild;
    const [time, service, level] = head.children;
    const text = head.lastChild;
    time.title = entry.ns;
    time.firstChild.data = stampOf(msOf(entry.ns), this.hasDays);
    service.textContent = service.title =
      entry.stream.service_name ?? Object.values(entry.stream)[0];
    level.textContent = entry.level === "other" ? "" : entry.level;
    const { message, rest } = this.#textOf(entry, isOpen);
    const charsMax = isOpen ? OPEN_CHARS_MAX : isWrapped ? WRAPPED_CHARS_MAX : undefined;
    drawLine(text.firstChild, message, this.highlight, charsMax);
    drawLine(text.lastChild, rest && ` ${rest}`, this.highlight, charsMax);
    const cells = this.columns.map((name) =>
      el("span.cell", cellValue(entry, name).replace(/\s+/g, " ")),
    );
    if (cells.length || head.childElementCount > 4)
      head.replaceChildren(time, service, level, ...cells, text);
    if (isOpen || row.childElementCount > 1)
      row.replaceChildren(head, isOpen ? this.detailOf(entry) : "");
    if (isWrapped) this.#unmeasured.push([at, row]);
    if (isOpen) {
      this.openedObserver.disconnect();
      this.openedObserver.observe(row);
    }
  }

  #textOf(entry, isOpen) {
    if (this.isRaw) return { message: entry.line, rest: "" };
    if (isOpen) return summarize(entry, this.highlight, { isFolded: false });
    return summaryOf(entry, this.isSearch ? this.highlight : null);
  }

  /** Copy selected rows as they are stored; a selection within one line is copied as it is shown.
   * @param {ClipboardEvent} event
   */
  #copy(event) {
    const selection = getSelection();
    const rows = [...this.#rows]
      .filter(([, row]) => selection.containsNode(row.firstChild.lastChild, true))
      .sort(([a], [b]) => a - b);
    const shown = rows[0]?.[1].firstChild.lastChild.textContent ?? "";
    const isPart = selection.rangeCount && !String(selection.getRangeAt(0)).includes(shown);
    if (!rows.length || (rows.length === 1 && isPart)) return;
    event.clipboardData.setData("text/plain", rows.map(([at]) => this.entries[at].line).join("\n"));
    event.preventDefault();
  }

  /** Sort the row elements by line, because text selection follows DOM order. */
  #sort() {
    if (!getSelection().isCollapsed) return;
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    const sorted = [...this.#rows].sort(([a], [b]) => a - b).map(([, row]) => row);
    if (sorted.every((row, at) => row === this.space.children[at])) return;
    // The row under the pointer stays in place: moving it would cancel a click in progress.
    const fixed = sorted.find((row) => row.matches(":hover, :active")) ?? sorted[0];
    const at = sorted.indexOf(fixed);
    fixed.before(...sorted.slice(0, at));
    fixed.after(...sorted.slice(at + 1));
    if (this.space.contains(focused)) focused.focus({ preventScroll: true });
  }
}

/** The heights and vertical offsets of variable-height rows. */
class Heights {
  #rows = new Float32Array(4096);
  #blocks = [];
  length = 0;

  /** Set the height of a row; index `length` appends one. */
  set(at, height) {
    if (at >= this.#rows.length) {
      const wider = new Float32Array(this.#rows.length * 2);
      wider.set(this.#rows);
      this.#rows = wider;
    }
    const block = Math.floor(at / BLOCK);
    const before = at < this.length ? this.#rows[at] : 0;
    this.#blocks[block] = (this.#blocks[block] ?? 0) + height - before;
    this.#rows[at] = height;
    this.length = Math.max(this.length, at + 1);
  }

  of(at) {
    return this.#rows[at];
  }

  /** Return the vertical offset of a row. */
  topOf(at) {
    const block = Math.floor(at / BLOCK);
    let top = 0;
    for (let each = 0; each < block; each++) top += this.#blocks[each];
    for (let each = block * BLOCK; each < at; each++) top += this.#rows[each];
    return top;
  }

  /** Return the index of the row at a vertical offset. */
  at(top) {
    let block = 0;
    while (block < this.#blocks.length - 1 && top >= this.#blocks[block]) {
      top -= this.#blocks[block++];
    }
    let row = block * BLOCK;
    while (row < this.length - 1 && top >= this.#rows[row]) top -= this.#rows[row++];
    return Math.min(row, Math.max(0, this.length - 1));
  }
}
