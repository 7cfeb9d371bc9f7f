/** Login and logout. The token is stored in a cookie that scripts cannot read. */

import { BASE, request } from "./api.js";
import { byId, el } from "./dom.js";
import { openDialog } from "./popup.js";
import { noteUser, state } from "./state.js";
import { settleTenant } from "./tenants.js";

const MESSAGES = {
  lost: "The browser did not store the token: it does so only over HTTPS or on localhost.",
  wrong: "This token is unknown or has expired.",
};

/** Fetch the session, and prompt for a missing login or tenant. Return the session. */
export async function logIn() {
  const sent = state.tenant;
  let session = await request("session");
  for (let problem = ""; session.needs_token && !session.name;) {
    const body = new URLSearchParams({ token: await askForToken(session, problem) });
    try {
      await request("session", {}, { method: "POST", body });
      session = await request("session");
      problem = MESSAGES.lost;
    } catch (error) {
      problem = error.status === 401 ? MESSAGES.wrong : error.message;
    }
  }
  noteUser(session.name ?? "");
  if (session.needs_tenant) await settleTenant(session, sent);
  byId("tenant").hidden = !session.needs_tenant;
  if (state.tenant !== sent) session = await request("session"); // selectors depend on it
  showSelectors(session.selectors);
  return session;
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
  return token.value.trim();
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

/** Delete the session cookie and the history, and load the page without its query. */
export async function logOut() {
  await request("session", {}, { method: "DELETE" });
  noteUser("");
  location.replace(BASE);
}
