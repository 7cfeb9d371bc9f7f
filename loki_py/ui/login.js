/** Who reads: a token that the browser keeps out of the page's reach, and the tenant. */

import { ask } from "./api.js";
import { byId, el } from "./dom.js";
import { choose, openDialog } from "./popup.js";
import { go, state } from "./state.js";

const TOLD = {
  lost: "This browser keeps no token here: it does so only over https, and on localhost.",
  wrong: "This token is not known, or has ended.",
};
const button = byId("tenant");

/** Find out who reads, and ask for what is missing.
 *
 * Return what the store says: {needs_token, needs_tenant, name, tenants, scopes}. */
export async function enter() {
  let session = await ask("session");
  for (let why = ""; session.needs_token && !session.name; ) {
    const kind = { type: "password", autocomplete: "current-password" };
    const token = el("input", { ...kind, required: true, "aria-label": "Token" });
    const form = [
      why && el("p.refused", { role: "alert" }, why),
      el("p", "This store asks for a token."),
      token,
    ];
    await openDialog("Log in", el("div", form), [["enter", "Log in"]]);
    const body = new URLSearchParams({ token: token.value });
    try {
      await ask("session", {}, { method: "POST", body });
      session = await ask("session");
      why = TOLD.lost;
    } catch (error) {
      why = error.status === 401 ? TOLD.wrong : error.message;
    }
  }
  const own = (session.tenants ?? []).filter((each) => each !== "*");
  button.hidden = !session.needs_tenant;
  while (session.needs_tenant && !state.tenant) {
    if (own.length) go({ tenant: own[0] }, { replace: true, isQuiet: true });
    else {
      const name = el("input", { required: true, "aria-label": "Tenant" });
      await openDialog("Which tenant?", el("p", name), [["enter", "Show its logs"]]);
      go({ tenant: name.value.trim() }, { replace: true, isQuiet: true });
    }
  }
  button.replaceChildren("tenant ", el("b", state.tenant), " ▾");
  button.onclick = () => chooseTenant(own, session.tenants.includes("*"));
  return session;
}

function chooseTenant(own, isForAll) {
  const load = async (typed) => {
    const known = own.filter((name) => name.includes(typed));
    const isFree = typed && !own.includes(typed) && (!own.length || isForAll);
    return [...known, ...(isFree ? [typed] : [])].map((text) => ({ text }));
  };
  choose(button, { label: "Tenant", load, onChoose: ({ text }) => go({ tenant: text, line: "" }) });
}

/** Forget the token. */
export async function leave() {
  await ask("session", {}, { method: "DELETE" });
  location.reload();
}
