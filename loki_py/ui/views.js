/** Saved views, shared by the tenant or stored in this browser, and the query history. */

import { requestLoki } from "./api.js";
import { button, el, link } from "./dom.js";
import { confirmed, openDialog } from "./popup.js";
import { DEFAULTS, go, recentQueries, state, storage } from "./state.js";
import { rangeName } from "./time.js";

/** The parts of the state that belong to the user, not to a view. */
const PERSONAL = ["tenant", "zone", "refresh", "open"];

const SHARED = {
  title: "Shared with the tenant",
  list: () => requestLoki("views"),
  save: (view) =>
    requestLoki(
      "views",
      {},
      {
        method: "POST",
        headers: { "Content-Type": "application/json" },
        body: JSON.stringify(view),
      },
    ),
  remove: ({ name }) => requestLoki("views", { name }, { method: "DELETE" }),
};

const LOCAL = {
  title: "In this browser",
  list: async () =>
    Object.entries(storage.get("views", {})).map(([name, saved]) => ({ name, state: saved })),
  save: (view) => storage.set("views", { ...storage.get("views", {}), [view.name]: view.state }),
  remove({ name }) {
    const { [name]: _, ...others } = storage.get("views", {});
    storage.set("views", others);
  },
};

/** Return a view's whole state. Others may have written it, so it cannot change the tenant.
 * @returns {any}
 */
const viewStateOf = (given) =>
  Object.fromEntries(
    Object.entries(DEFAULTS)
      .filter(([name]) => !PERSONAL.includes(name))
      .map(([name, value]) => [name, given[name] ?? value]),
  );

const closing = (act) => (event) => {
  event.target.closest("dialog").close();
  act();
};

/** Show saved views and recent queries; `rerun(typed)` runs one of the latter. */
export async function openViews(session, rerun) {
  // Shared views may quote lines, so only users who see all streams have them.
  const places = session?.selectors.length ? [LOCAL] : [SHARED, LOCAL];
  const mayWrite = !session?.needs_token || session.scopes.includes("write");
  const mayShare = mayWrite && places.includes(SHARED);
  const [lists, problem] = [el("div"), el("p.problem", { role: "alert" })];
  const attempt = async (change) => {
    problem.textContent = "";
    try {
      await change();
    } catch (error) {
      problem.textContent = error.message;
    }
    const sections = places.map((place) => sectionOf(place, mayShare, attempt));
    lists.replaceChildren(...(await Promise.all(sections)));
  };
  attempt(() => {});
  const recent = recentQueries().map((typed) =>
    el(
      "p",
      link(
        typed,
        closing(() => rerun(typed)),
      ),
    ),
  );
  const history = el("div.saved", el("h3", "Recent queries"), recent);
  await openDialog("Saved views", el("div", formOf(mayShare, attempt), problem, lists, history));
}

function formOf(mayShare, attempt) {
  const name = el("input", { placeholder: "Name of this view", "aria-label": "Name of this view" });
  const share = el("input", { type: "checkbox", checked: mayShare, disabled: !mayShare });
  const save = () =>
    attempt(async () => {
      const view = { name: name.value.trim(), state: viewStateOf(state) };
      if (!view.name) throw new Error("The view needs a name.");
      if (share.checked) await saveShared(view);
      else LOCAL.save(view);
      name.value = "";
    });
  name.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault(); // Enter would otherwise close the dialog
    save();
  });
  const text = mayShare ? " Share" : " Share (needs the scope write, and all streams)";
  return el("p.row-form", name, el("label", share, text), button("Save", save));
}

/** Save a shared view; return false if the user keeps another view of its name instead. */
async function saveShared(view) {
  const exists = (await SHARED.list()).some(({ name }) => name === view.name);
  if (exists && !(await confirmed("Replace", `the shared view ${view.name}`))) return false;
  await SHARED.save(view);
  return true;
}

async function sectionOf(place, mayShare, attempt) {
  const rowOf = (view) => {
    const saved = viewStateOf(view.state);
    const share = async () => (await saveShared(view)) && LOCAL.remove(view);
    const remove = async () =>
      (place === LOCAL || (await confirmed("Remove", `the shared view ${view.name}`))) &&
      place.remove(view);
    const action = (text, act) =>
      link(text, () => attempt(act), { "aria-label": `${text} ${view.name}` });
    return el(
      "p",
      link(
        view.name,
        closing(() => go(saved)),
      ),
      el("code", saved.search || saved.query || "all lines"),
      el("span.note", rangeName(saved)),
      place === LOCAL && mayShare && action("share", share),
      (place === LOCAL || mayShare) && action("remove", remove),
    );
  };
  const rows = await place.list().then(
    (views) => (views.length ? views.map(rowOf) : el("p.note", "None yet")),
    (error) => el("p.problem", error.message),
  );
  return el("section.saved", { "aria-label": place.title }, el("h3", place.title), rows);
}
