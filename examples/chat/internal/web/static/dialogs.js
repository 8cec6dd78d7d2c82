// The dialogs: a new room, a message to somebody, and settings.

import { call } from "./api.js";

const $ = (id) => document.getElementById(id);

/** Shows a dialog whose form calls the server: send does it, and its error is shown. */
function dialog(name, send) {
  const box = $(`${name}-dialog`), form = $(`${name}-form`), error = $(`${name}-error`);
  form.addEventListener("submit", async (e) => {
    e.preventDefault();
    error.textContent = "";
    const button = form.querySelector("[type=submit]");
    button.disabled = true;
    try {
      await send();
    } catch (err) {
      error.textContent = err.message;
    }
    button.disabled = false;
  });
  box.querySelector(".close").addEventListener("click", () => box.close());
  return () => {
    form.reset();
    error.textContent = "";
    box.showModal();
  };
}

/** open is called with a room that was made, user tells who is signed in, leave is called after signing out. */
export function setUp({ open, user, demo, leave }) {
  const made = (name, room) => {
    $(`${name}-dialog`).close();
    open(room);
  };
  $("new-room").addEventListener("click", dialog("room", async () => made("room", await call("POST", "/api/v4/rooms", { name: $("room-input").value }))));
  $("new-direct").addEventListener("click", dialog("direct", async () => made("direct", await call("POST", "/api/v4/directs", { username: $("direct-input").value }))));

  let asked = 0;
  $("direct-input").addEventListener("input", async () => {
    const n = ++asked;
    const q = $("direct-input").value.trim();
    const names = q ? await call("GET", `/api/v4/users?q=${encodeURIComponent(q)}`).catch(() => []) : [];
    if (n === asked) $("names").replaceChildren(...names.filter((x) => x !== user()).map((x) => new Option(x, x)));
  });

  const settings = dialog("settings", async () => {
    if ($("password-new").value !== $("password-again").value) throw new Error("the two new passwords differ");
    await call("PUT", "/api/v4/users/me/password", { current: $("password-now").value, new: $("password-new").value });
    $("settings-form").reset();
    $("settings-done").textContent = "Changed. All your other devices are signed out.";
  });
  $("me").addEventListener("click", () => {
    $("settings-done").textContent = "";
    $("settings-password").hidden = demo();
    settings();
    $("settings-user").value = user(); // for what keeps passwords
  });
  const out = (method, path) => async () => {
    try {
      await call(method, path);
    } catch (err) {
      if (err.status !== 401) return ($("settings-error").textContent = err.message);
    }
    leave();
  };
  $("sign-out").addEventListener("click", out("POST", "/api/v4/users/logout"));
  $("sign-out-all").addEventListener("click", out("DELETE", "/api/v4/users/me/sessions"));
}
