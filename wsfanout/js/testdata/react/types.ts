// This file is only type-checked.
import { connect, type Message, type Options } from "@nines-go/wsfanout";
import type { Methods, Topics } from "./main";

const typed = connect<Topics, Methods>("/ws", {
  onmessage: (m) => (m.topic === "news" ? m.data.title.trim() : m.data.toFixed()),
});
typed.subscribe("room/7", (m) => m.data.toFixed());
(await typed.request("echo", { n: 1 }, { timeout: 5 })).n.toFixed();
// @ts-expect-error: the topic is not declared
typed.subscribe("nwes", () => {});
// @ts-expect-error: the data has no such member
typed.subscribe("news", (m) => m.data.body);
// @ts-expect-error: the request needs data
typed.request("echo");
// @ts-expect-error: there is no such event
typed.on("stat", () => {});

const options: Options = { topics: ["a"], onmessage: (m: Message) => m.topic, first: () => "secret", WebSocket };
const untyped = connect(["/a", new URL("http://localhost/b")], options);
untyped.subscribe("any", (m: Message) => m.id, untyped.cursors()["any"]);
untyped.subscribe<{ n: number }>("any", (m) => m.data.n);
(await untyped.request<string>("any", 1)).trim();
// @ts-expect-error: untyped data is unknown
untyped.subscribe("any", (m) => m.data.n);
