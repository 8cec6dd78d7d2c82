// The door: signing in, and making an account.

import { call } from "./api.js";

const $ = (id) => document.getElementById(id);
let demo = false, enter = null;

/** entered is called with the user who has signed in. */
export function setUp(isDemo, entered) {
  demo = isDemo;
  enter = entered;
}

export function show(error) {
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
  $("app").hidden = true;
  $("door").hidden = false;
  $("sign-error").textContent = error;
  $("sign-secret").hidden = $("sign-up").hidden = demo;
  $("sign-password").required = !demo;
  $("sign-in").textContent = demo ? "Join" : "Sign in";
  if (demo) $("sign-hint").textContent = "A demo: any name lets you in. Open a second window with another name.";
  $("sign-name").focus();
}

async function sign(path) {
  $("sign-error").textContent = "";
  $("sign-in").disabled = $("sign-up").disabled = true; // two clicks are one
  try {
    const user = await call("POST", path, { username: $("sign-name").value, password: $("sign-password").value });
    $("sign-password").value = "";
    await enter(user);
  } catch (e) {
    $("sign-error").textContent = e.message;
  } finally {
    $("sign-in").disabled = $("sign-up").disabled = false;
  }
}

$("sign").addEventListener("submit", (e) => {
  e.preventDefault();
  sign(demo ? "/api/v4/demo/login" : "/api/v4/users/login");
});
$("sign-up").addEventListener("click", () => $("sign").reportValidity() && sign("/api/v4/users"));
