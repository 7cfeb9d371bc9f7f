/** The details of an opened line: its labels, fields, JSON tree and actions. */

import { linesOf, urlOf } from "./api.js";
import { copy, el, keys, link, shell, spoken } from "./dom.js";
import { idIn } from "./ids.js";
import { ALL, quote, selectorOf, withValue } from "./logql.js";
import { fieldsIn, isBranch, jsonOf } from "./parse.js";
import { go, pageUrlOf, state } from "./state.js";
import { rangeOf } from "./time.js";

const CHILDREN_MAX = 200;
const SEARCHED_CHARS_MAX = 200;
const ALIKE_MAX = 100;

/** Return the details panel of an opened line. */
export function detailOf(entry) {
  const json = jsonOf(entry.line);
  const fields = { ...fieldsIn(entry.line, json), ...entry.parsed };
  const groups = [
    ["Fields", "parsed", fields],
    ["Metadata", "metadata", entry.metadata],
    ["Labels", "label", entry.stream],
  ];
  const rows = groups.flatMap(([title, source, values]) =>
    Object.entries(values).map(([name, value], at) => {
      // A field that the query already extracts needs no additional parser.
      const isParsed = source === "parsed" && Object.hasOwn(entry.parsed, name);
      // LogQL parsers add `_extracted` to a field that has the name of a label or of metadata.
      const isTaken =
        source === "parsed" &&
        !isParsed &&
        (Object.hasOwn(entry.stream, name) || Object.hasOwn(entry.metadata, name));
      const field = {
        name: isTaken ? `${name}_extracted` : name,
        source: isParsed ? "metadata" : source,
      };
      return rowOf(field, value, at ? "" : title);
    }),
  );
  const trace = idIn({ ...entry.stream, ...entry.metadata, ...fields }, entry.line);
  return el(
    "div.detail",
    el("div", el("table", rows), json && el("div.tree", treeOf("", json, true))),
    el("div.acts", actionsOf(entry, trace)),
  );
}

const rowOf = (field, value, title) =>
  el(
    "tr",
    el("th", { scope: "row" }, title || spoken(field.source)),
    el("td", field.name),
    el("td.value", value),
    el("td", valueFilterButton(field, value, true), valueFilterButton(field, value, false)),
  );

/** Return the button that includes or excludes lines with a field value. */
export const valueFilterButton = (field, value, isIncluded, query = "") =>
  link(
    isIncluded ? "+" : "−",
    () => go({ query: withValue(query || state.query, field, value, isIncluded) }),
    {
      class: "link pm",
      "aria-label": `${isIncluded ? "Only" : "Without"} ${field.name} ${value}`,
      title: `${isIncluded ? "Only" : "Without"} lines with this value`,
    },
  );

function actionsOf(entry, trace) {
  const around = contextStateOf(entry);
  return [
    link(["Show context ", ...keys("c")], () => around.then(go), { id: "around" }),
    trace &&
      link("Same trace", async () => go({ view: "trace", trace, line: (await around).line })),
    link(["Copy line ", ...keys("y")], () => copy(entry.line), { id: "copy-line" }),
    link("Copy link", async () =>
      copy(location.origin + pageUrlOf({ ...(await around), open: "" })),
    ),
    el(
      "span",
      link("As curl", () => copy(curlOf())),
      " · ",
      link("as loki-py", () => copy(commandOf())),
    ),
  ];
}

/** Return the state that opens the context view of a line.
 * @param {Entry} entry
 */
export async function contextStateOf(entry) {
  entry.id ??= await storedIdOf(entry).catch(() => undefined);
  // A query may drop labels. The context view then finds the stream by the line's id.
  const stream = Object.keys(entry.stream).length ? selectorOf(entry.stream) : ALL;
  return { view: "context", stream, line: entry.id ?? entry.ns };
}

/** Look up a line of a tail, which comes without its id. */
async function storedIdOf({ ns, stream, line, metadata }) {
  const text = line.slice(0, SEARCHED_CHARS_MAX).replace(/[\ud800-\udbff]$/, "");
  const page = { start: ns, end: `${BigInt(ns) + 1n}`, limit: ALIKE_MAX };
  const { entries } = await linesOf(`${selectorOf(stream)} |= ${quote(text)}`, page);
  const alike = entries.filter((each) => each.line === line);
  const isSame = (each) => JSON.stringify(each.metadata) === JSON.stringify(metadata);
  return (alike.find(isSame) ?? alike[0])?.id;
}

function queryParams() {
  const { fromMs, toMs } = rangeOf(state);
  const [start, end] = [new Date(fromMs).toISOString(), new Date(toMs).toISOString()];
  return { query: state.query || ALL, start, end };
}

function curlOf() {
  const pairs = Object.entries(queryParams()).map(([name, value]) => shell(`${name}=${value}`));
  const parameters = pairs.map((pair) => `--data-urlencode ${pair}`);
  const tenant = state.tenant ? [`-H ${shell(`X-Scope-OrgID: ${state.tenant}`)}`] : [];
  return ["curl -G", ...tenant, shell(urlOf("loki/api/v1/query_range")), ...parameters].join(
    " \\\n  ",
  );
}

function commandOf() {
  const { query, start, end } = queryParams();
  const tenant = state.tenant ? ` --org-id=${shell(state.tenant)}` : "";
  const address = shell(urlOf("").href.replace(/\/$/, ""));
  return `loki-py query --addr=${address}${tenant} --from=${start} --to=${end} ${shell(query)}`;
}

/** Return JSON as a tree whose branches are drawn when they are opened. */
function treeOf(name, value, isOpen = false) {
  const label = name === "" ? "" : `${name}: `;
  if (!isBranch(value)) {
    const kind = typeof value === "string" ? "string" : "number";
    return el(
      "div.leaf",
      label,
      el(`span.${kind}`, kind === "string" ? JSON.stringify(value) : String(value)),
    );
  }
  const children = Object.entries(value);
  const size = Array.isArray(value) ? `[ ${children.length} ]` : `{ ${children.length} }`;
  const branch = el("details", el("summary", label, size));
  const draw = () => {
    if (branch.childElementCount > 1) return;
    branch.append(...children.slice(0, CHILDREN_MAX).map(([key, each]) => treeOf(key, each)));
    if (children.length > CHILDREN_MAX) branch.append(`… ${children.length - CHILDREN_MAX} more`);
  };
  branch.addEventListener("toggle", draw);
  branch.open = isOpen;
  return branch;
}
