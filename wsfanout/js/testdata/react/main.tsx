import { connect, type Client } from "@nines-go/wsfanout";
import { StrictMode, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";

export interface Topics {
  news: { title: string };
  [room: `room/${string}`]: number;
}

export interface Methods {
  user(): string;
  echo(data: { n: number }): { n: number };
}

type Live = Client<Topics, Methods>;

function Headlines({ live }: { live: Live }) {
  const [titles, setTitles] = useState<string[]>([]);
  const [subscribed, setSubscribed] = useState(false);
  useEffect(() => live.subscribe("news", {
    onmessage: (m) => setTitles((old) => [...old, m.data.title]),
    onsubscribed: () => setSubscribed(true),
  }), [live]);
  return subscribed && (
    <section>
      <button onClick={() => live.publish("news", { title: `Headline ${titles.length + 1}` })}>Publish</button>
      <ul>{titles.map((title, i) => <li key={i}>{title}</li>)}</ul>
    </section>
  );
}

function Badge({ live }: { live: Live }) {
  const [count, setCount] = useState(0);
  useEffect(() => live.subscribe("news", () => setCount((n) => n + 1)), [live]);
  return <p>{count} unread</p>;
}

function App() {
  const [live, setLive] = useState<Live>();
  const [status, setStatus] = useState("connecting");
  const [badge, setBadge] = useState(true);
  useEffect(() => {
    const query = new URLSearchParams(location.search);
    const client = connect<Topics, Methods>(query.get("hub") ?? "/ws", {
      token: async () => query.get("token") ?? "ann",
      minRetry: 50,
    });
    const off = client.on("state", async (state, detail) => {
      if (state === "connected") setStatus(`${await client.request("user")} over ${client.transport}`);
      if (state === "closed") setStatus(`refused with ${detail?.status}`);
    });
    setLive(client);
    return () => (off(), client.close());
  }, []);
  return (
    <main>
      <h1>{status}</h1>
      <label><input type="checkbox" checked={badge} onChange={() => setBadge(!badge)} /> Badge</label>
      {live && badge && <Badge live={live} />}
      {live && <Headlines live={live} />}
    </main>
  );
}

createRoot(document.getElementById("root")!).render(<StrictMode><App /></StrictMode>);
