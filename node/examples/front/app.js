// A web application with sessions, rooms, events and files. Nothing here knows Swimring.
//
// PORT: where it listens. NAME: how it names itself. ORDERS: a file that records each order. REDIS_URL: sessions in Redis, not in memory.
import { appendFileSync } from "node:fs";
import { Readable, pipeline } from "node:stream";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";
import { WebSocketServer } from "ws";

const { PORT = 3000, NAME = "app", ORDERS, REDIS_URL, SECRET = "change me" } = process.env;
let store;
if (REDIS_URL) {
  const client = createClient({ url: REDIS_URL }).on("error", (error) => console.error(`redis: ${error.message}`));
  store = new RedisStore({ client: await client.connect() });
}

const app = express();
app.set("trust proxy", "loopback");
app.get("/healthz", (_request, response) => response.send("ok"));
app.use(session({ name: "sid", store, secret: SECRET, resave: false, saveUninitialized: false, cookie: { maxAge: 3_600_000 } }));

app.post("/login/:user", (request, response) => {
  request.session.user = request.params.user;
  response.json({ instance: NAME });
});
app.get("/me", (request, response) => response.json({ user: request.session.user, instance: NAME }));
app.post("/orders/:id", (request, response) => {
  if (ORDERS) appendFileSync(ORDERS, `${request.params.id}\n`);
  setTimeout(() => response.json({ user: request.session.user, instance: NAME }), 50);
});

app.get("/rooms/:room", (_request, response) => response.json({ instance: NAME }));
app.get("/rooms/:room/events", (_request, response) => {
  response.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store" });
  const timer = setInterval(() => response.write(`data: ${performance.timeOrigin + performance.now()}\n\n`), 10);
  response.on("close", () => clearInterval(timer));
});
app.put("/rooms/:room/file", async (request, response) => {
  let bytes = 0;
  for await (const piece of request) bytes += piece.length;
  response.json({ bytes });
});
app.get("/rooms/:room/file", (request, response) => {
  const [mebibytes, piece] = [Number(request.query.mebibytes ?? 1), Buffer.alloc(1 << 20)];
  response.set("content-length", mebibytes * piece.length);
  pipeline(Readable.from(Array(mebibytes).fill(piece)), response, () => {});
});

const server = app.listen(PORT, "127.0.0.1", () => console.log("ready"));

// A message to /rooms/NAME/socket goes to all sockets of that room in this process.
const sockets = new WebSocketServer({ server });
sockets.on("connection", (socket, request) => {
  socket.room = request.url;
  socket.on("error", () => socket.terminate());
  socket.on("message", (text) => sockets.clients.forEach((other) => other.room === socket.room && other.send(`${text}`)));
  socket.send(NAME);
});

process.on("SIGTERM", () => server.close(() => process.exit(0)));
