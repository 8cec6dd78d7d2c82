// The box for writing: text, typing, and files. What is typed belongs to the room in which it was typed.

import { upload } from "./api.js";

const $ = (id) => document.getElementById(id);
const text = $("text"), log = $("log");
let room = null, send = null, typing = null, failed = null;
let told = 0; // when the last typing notification was sent
/** @type {Map<File, string>} the files in flight, and how each is shown */
const sending = new Map();
const MAX_TEXT = 4000; // characters; the server refuses more

const fit = () => {
  text.style.height = "auto";
  text.style.height = `${text.scrollHeight + 2}px`;
  $("typing").classList.toggle("bad", problem() !== "");
};

/** send(room, text, file), typing(room), and failed(room, text) are called for the room in which it was written. */
export function setUp(calls) {
  ({ send, typing, failed } = calls);
}

/** Turns to another room, each with its draft. */
export function turn(to) {
  if (room) room.draft = text.value;
  room = to;
  text.value = room.draft;
  told = 0;
  fit();
}

/** What cannot be sent or is on its way, for people. */
export const busy = () => problem() || (sending.size ? `Sending ${[...sending.values()].join(", ")}…` : "");

/** Says why the text cannot be sent, or returns "". */
function problem() {
  const length = [...text.value.trim()].length;
  if (length <= MAX_TEXT) return "";
  return `A message has at most ${MAX_TEXT.toLocaleString("en")} characters, and this one has ${length.toLocaleString("en")}. Shorten it, or send it in parts.`;
}

function submit() {
  const t = text.value.trim();
  if (!t || !room || problem()) return;
  text.value = room.draft = "";
  told = 0;
  fit();
  send(room, t, "");
}

$("write").addEventListener("submit", (e) => (e.preventDefault(), submit()));
text.addEventListener("keydown", (e) => {
  if (e.key !== "Enter" || e.shiftKey || e.isComposing) return;
  e.preventDefault();
  submit();
});
text.addEventListener("input", () => {
  fit();
  if (!text.value || Date.now() - told < 2500) return;
  told = Date.now();
  typing(room);
});

async function sendFiles(files) {
  const to = room;
  for (const f of files) {
    sending.set(f, f.name);
    failed(to, ""); // draws
    try {
      const { key } = await upload(f, () => {
        sending.set(f, `${f.name} (not taken yet, trying again)`);
        failed(to, "");
      });
      sending.delete(f);
      send(to, "", key);
    } catch (e) {
      sending.delete(f);
      failed(to, `${f.name} was not sent: ${e.message}`);
    }
  }
}

$("attach").addEventListener("click", () => $("file").click());
$("file").addEventListener("change", (e) => {
  const files = [...e.target.files];
  e.target.value = "";
  sendFiles(files);
});
text.addEventListener("paste", (e) => {
  const files = [...e.clipboardData.files];
  if (files.length === 0) return;
  e.preventDefault();
  sendFiles(files);
});
for (const type of ["dragenter", "dragover"]) log.addEventListener(type, (e) => (e.preventDefault(), log.classList.add("drop")));
for (const type of ["dragleave", "drop"]) log.addEventListener(type, () => log.classList.remove("drop"));
log.addEventListener("drop", (e) => (e.preventDefault(), sendFiles([...e.dataTransfer.files])));
