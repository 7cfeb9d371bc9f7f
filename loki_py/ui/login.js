/** Login and tenant selection. The token is stored in a cookie that scripts cannot read. */

import { request } from "./api.js";
import { byId, el } from "./dom.js";
import { choose, openDialog } from "./popup.js";
import { go, state } from "./state.js";

const MESSAGES = {
  lost: "The browser did not store the token: it does so only over HTTPS or on localhost.",
  wrong: "This token is unknown or has expired.",
};
const LISTING_MS_MAX = 3_000;
const button = byId("tenant");

/** Fetch the session, and prompt for a missing login or tenant. Return the session. */
export async function logIn() {
  const sent = state.tenant;
  let session = await request("session");
  for (let problem = ""; session.needs_token && !session.name; ) {
    const body = new URLSearchParams({ token: await askForToken(session, problem) });
    try {
      await request("session", {}, { method: "POST", body });
      session = await request("session");
      problem = MESSAGES.lost;
    } catch (error) {
      problem = error.status === 401 ? MESSAGES.wrong : error.message;
    }
  }
  const own = await tenantsOf(session);
  button.hidden = !session.needs_tenant;
  // A proxy may set the tenant, whichever one the page has sent.
  if (session.needs_tenant && session.tenant && session.tenant !== sent) {
    go({ tenant: session.tenant }, { replace: true, isQuiet: true });
  }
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
  if (state.tenant !== sent) session = await request("session"); // selectors depend on it
  showSelectors(session.selectors);
  return session;
}

/** Return the user's tenants. For a user of all tenants, those in the bucket are added. */
async function tenantsOf({ needs_tenant: needsTenant, tenants }) {
  const named = tenants.filter((each) => each !== "*");
  if (!needsTenant || !tenants.includes("*")) return named;
  const signal = AbortSignal.timeout(LISTING_MS_MAX);
  const { data = [] } = await request("session/tenants", {}, { signal }).catch(() => ({}));
  return [...new Set([...named, ...data])];
}

/** Offer the login at the identity provider, which leaves this page, and a field for a token. */
async function askForToken({ login_url: loginUrl }, problem) {
  const kind = { type: "password", autocomplete: "current-password" };
  const token = el("input", { ...kind, required: true, "aria-label": "Token" });
  const href = `${loginUrl}?${new URLSearchParams({ return_to: location.search + location.hash })}`;
  const form = [
    problem && el("p.refused", { role: "alert" }, problem),
    loginUrl && el("p", el("a.sign-on", { href }, "Continue with single sign-on")),
    el("p", loginUrl ? "Or enter a token." : "This store requires a token."),
    token,
  ];
  await openDialog("Log in", el("div", form), [["enter", "Log in"]]);
  return token.value;
}

function showSelectors(selectors) {
  const content = [
    el("p", "You see only the streams that match:"),
    ...selectors.map((text) => el("p", el("code", text))),
  ];
  byId("visible").hidden = !selectors.length;
  byId("visible").onclick = () => openDialog("Your streams", el("div", content));
  byId("alert").hidden = selectors.length > 0; // rules see all streams
}

function chooseTenant(own, hasWildcard) {
  const load = async (typed) => {
    const known = own.filter((name) => name.includes(typed));
    const allowsTyped = typed && !own.includes(typed) && (!own.length || hasWildcard);
    return [...known, ...(allowsTyped ? [typed] : [])].map((text) => ({ text }));
  };
  choose(button, { label: "Tenant", load, onChoose: ({ text }) => go({ tenant: text, line: "" }) });
}

/** Delete the session cookie and reload. */
export async function logOut() {
  await request("session", {}, { method: "DELETE" });
  location.reload();
}
