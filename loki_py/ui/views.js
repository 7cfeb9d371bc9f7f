/** Saved views and the query history, stored in the browser for each tenant. */

import { searchableFields } from "./complete.js";
import { button, el, link } from "./dom.js";
import { openDialog } from "./popup.js";
import { translate } from "./search.js";
import { go, recentQueries, state, storage } from "./state.js";
import { rangeName } from "./time.js";

const SAVED = [
  "query",
  "search",
  "from",
  "to",
  "view",
  "order",
  "wrap",
  "columns",
  "by",
  "shape",
  "raw",
  "sort",
  "stat",
];

/** Show saved views and recent queries, and let the user save the current view. */
export async function openViews() {
  const list = el("div.saved");
  const open = (changes) => (event) => {
    event.target.closest("dialog").close();
    go({ line: "", ...changes });
  };
  const rerun = async (event, typed) => {
    const query = await translate(typed, searchableFields);
    open({ query, search: query === typed ? "" : typed })(event);
  };
  const draw = () => {
    const views = storage.get("views", {});
    const rows = Object.entries(views).map(([name, view]) => {
      const remove = () => {
        const { [name]: _, ...others } = views;
        storage.set("views", others);
        draw();
      };
      const query = el("code", view.search || view.query || "all lines");
      return el("p", link(name, open(view)), query, rangeName(view), link("remove", remove));
    });
    list.replaceChildren(...(rows.length ? rows : [el("p.note", "None yet")]));
  };
  const name = el("input", { placeholder: "Name of this view", "aria-label": "Name of this view" });
  const save = () => {
    if (!name.value.trim()) return;
    const view = Object.fromEntries(SAVED.map((each) => [each, state[each]]));
    storage.set("views", { ...storage.get("views", {}), [name.value.trim()]: view });
    name.value = "";
    draw();
  };
  name.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault(); // Enter would otherwise close the dialog
    save();
  });
  draw();
  const before = recentQueries().map((query) =>
    el(
      "p",
      link(query, (event) => rerun(event, query)),
    ),
  );
  const form = el("p.row-form", name, button("Save", save));
  await openDialog(
    "Saved views",
    el("div", list, form, el("h2", "Recent queries"), el("div.saved", before)),
  );
}
