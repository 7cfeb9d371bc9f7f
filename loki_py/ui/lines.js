/** The list of lines: only those that are visible are in the page. */

import { el, link } from "./dom.js";
import { cellValue, summaryOf } from "./parse.js";
import { drawLine } from "./text.js";
import { dayOf, msOf, stampOf } from "./time.js";

const ROW_PX = 21;
const TEXT_LINE_PX = 19;
/** In a narrow window the message has its own line; style.css has the same width. */
const narrow = matchMedia("(max-width: 700px)");
const AROUND = 6;
const WRAPPED_CHARS_MAX = 4_000;
const OPEN_CHARS_MAX = 100_000;
const MORE_BELOW_PX = 4_000;
const REST_MS = 200;
const BLOCK = 256;

/** Shows entries, with the callbacks that its users set. */
export class LineList {
  #rows = new Map();
  #spare = [];
  #heights = new Heights();
  #unmeasured = [];
  #isDue = false;
  #rest = 0;
  #cellPx = 7.2;
  /** @type {Entry[]} */
  entries = [];
  /** @type {RegExp | null} */
  sought = null;
  /** @type {string[]} */
  columns = [];
  isWrapped = false;
  isRaw = false;
  /** Returns what an opened line shows.
   * @type {(entry: Entry) => Node | string}
   */
  detailOf = () => "";
  /** Called when the reader comes near the last line.
   * @type {() => void}
   */
  onEnd = () => {};
  /** Called when a line is opened, or without one when it is closed.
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
    new ResizeObserver(() => (this.isWrapped ? this.#measureAll() : this.#drawSoon())).observe(
      host,
    );
    // The branches of a JSON tree open and close.
    this.growth = new ResizeObserver(() => this.#fitOpened());
  }

  /** Show other entries, in which texts that are `sought` are marked. */
  show(entries, { sought = this.sought } = {}) {
    if (this.entries.length) this.host.scrollTop = 0;
    Object.assign(this, { sought, entries: [], chosen: -1, opened: -1 });
    this.#heights = new Heights();
    this.#forget();
    this.add(entries);
  }

  /** Change how the same entries look. */
  look({ columns, isWrapped, isRaw, sort }) {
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
    if (hadDays !== this.hasDays) this.#forget();
    this.#drawSoon();
  }

  /** Remove the first entries; what is on the screen stays there. */
  dropFirst(count) {
    const gone = this.#heights.topOf(count);
    const [kept, top] = [this.entries.slice(count), this.host.scrollTop];
    const [chosen, opened] = [this.chosen - count, this.opened - count];
    this.show([]);
    this.add(kept);
    Object.assign(this, { chosen: Math.max(-1, chosen), opened: Math.max(-1, opened) });
    this.draw();
    this.host.scrollTop = top - gone;
  }

  /** Choose a line, bring it into view, and open or close it. */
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
    this.bring(at);
    this.draw();
    this.#rows.get(at)?.focus({ preventScroll: true });
    if (this.opened !== before) this.onOpen(this.entries[this.opened]);
  }

  /** Return the entries and the reader's place among them, for `restore`. */
  position() {
    const { entries, sought, chosen, opened, hasDays } = this;
    return {
      entries,
      sought,
      chosen,
      opened,
      hasDays,
      heights: this.#heights,
      top: this.host.scrollTop,
    };
  }

  /** Go back to a `position`. */
  restore({ heights, top, ...shown }) {
    Object.assign(this, shown);
    this.#heights = heights;
    this.#forget();
    this.space.style.height = `${heights.topOf(this.entries.length)}px`;
    this.host.scrollTop = top;
    this.draw();
  }

  /** Scroll as little as makes a line visible. */
  bring(at) {
    const [top, height] = [this.#heights.topOf(at), this.#heights.of(at)];
    const seen = this.host.clientHeight;
    if (top < this.host.scrollTop) this.host.scrollTop = top;
    else if (top + height > this.host.scrollTop + seen) {
      this.host.scrollTop = Math.min(top, top + height - seen);
    }
  }

  #fitOpened() {
    const row = this.#rows.get(this.opened);
    if (!row || row.offsetHeight === this.#heights.of(this.opened)) return;
    this.#heights.set(this.opened, row.offsetHeight);
    this.#drawSoon();
  }

  #heightOf({ line }) {
    const least = narrow.matches ? ROW_PX + TEXT_LINE_PX : ROW_PX;
    if (!this.isWrapped) return least;
    const chars = Math.min(line.length, WRAPPED_CHARS_MAX);
    return least + TEXT_LINE_PX * Math.max(0, Math.ceil(chars / (this.fitting || 100)) - 1);
  }

  #measureAll() {
    const stamp = narrow.matches ? 0 : this.hasDays ? 330 : 290;
    this.fitting = Math.floor((this.host.clientWidth - stamp - 24) / this.#cellPx);
    for (const [at, entry] of this.entries.entries()) this.#heights.set(at, this.#heightOf(entry));
    this.#forget();
    this.#drawSoon();
  }

  /** Let all rows be drawn anew. */
  #forget() {
    for (const [at, row] of this.#rows) this.#free(at, row);
  }

  #free(at, row) {
    this.#rows.delete(at);
    // Another line does not inherit the focus.
    if (row.contains(document.activeElement)) row.remove();
    else this.#spare.push(row);
  }

  #drawSoon() {
    if (this.#isDue) return;
    this.#isDue = true;
    requestAnimationFrame(() => this.draw());
  }

  /** Draw what is visible now. */
  draw() {
    this.#isDue = false;
    const { scrollTop, clientHeight } = this.host;
    const count = this.entries.length;
    const ends = [this.#heights.at(scrollTop), this.#heights.at(scrollTop + clientHeight)];
    // After a jump, first what is visible, then in the next frame what is around it.
    const isJump = count > 0 && !ends.some((at) => this.#rows.has(at));
    const around = isJump ? 0 : AROUND;
    const [first, last] = [Math.max(0, ends[0] - around), Math.min(count - 1, ends[1] + around)];
    if (isJump) this.#drawSoon();
    for (const [at, row] of this.#rows) {
      if (at < first || at > last) this.#free(at, row);
    }
    for (let at = first; at <= last; at++) {
      if (this.#rows.has(at)) continue;
      // A row that is used again costs half of what a new one does.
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
    let top = this.#heights.topOf(first);
    for (let at = first; at <= last; at++) {
      this.#rows.get(at).style.transform = `translateY(${top}px)`;
      top += this.#heights.of(at);
    }
    const height = this.#heights.topOf(count);
    this.space.style.height = `${height}px`;
    clearTimeout(this.#rest);
    this.#rest = setTimeout(() => this.#sort(), REST_MS);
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
    ];
    row.className = classes.filter(Boolean).join(" ");
    Object.assign(row, {
      tabIndex: isChosen ? 0 : -1,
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
    const { message, rest } = this.isRaw ? { message: entry.line, rest: "" } : summaryOf(entry);
    const most = isOpen ? OPEN_CHARS_MAX : isWrapped ? WRAPPED_CHARS_MAX : undefined;
    drawLine(text.firstChild, message, this.sought, most);
    drawLine(text.lastChild, rest && ` ${rest}`, this.sought, most);
    const cells = this.columns.map((name) =>
      el("span.cell", cellValue(entry, name).replace(/\s+/g, " ")),
    );
    if (cells.length || head.childElementCount > 4)
      head.replaceChildren(time, service, level, ...cells, text);
    if (isOpen || row.childElementCount > 1)
      row.replaceChildren(head, isOpen ? this.detailOf(entry) : "");
    if (isWrapped) this.#unmeasured.push([at, row]);
    if (isOpen) {
      this.growth.disconnect();
      this.growth.observe(row);
    }
  }

  /** Put the rows in the order of their lines, in which people select text. */
  #sort() {
    if (!getSelection().isCollapsed) return;
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    const sorted = [...this.#rows].sort(([a], [b]) => a - b).map(([, row]) => row);
    if (sorted.every((row, at) => row === this.space.children[at])) return;
    this.space.append(...sorted);
    if (this.space.contains(focused)) focused.focus({ preventScroll: true });
  }
}

/** Where rows lie, some of which are higher than others. */
class Heights {
  #rows = new Float32Array(4096);
  #blocks = [];
  length = 0;

  /** Set the height of a row; the next one is added. */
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

  /** Return how far from the top a row begins. */
  topOf(at) {
    const block = Math.floor(at / BLOCK);
    let top = 0;
    for (let each = 0; each < block; each++) top += this.#blocks[each];
    for (let each = block * BLOCK; each < at; each++) top += this.#rows[each];
    return top;
  }

  /** Return the row that is so far from the top. */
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
