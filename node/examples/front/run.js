// Runs app.js behind front doors, through joins, crashes and deploys, and behind nginx and HAProxy if they are installed:
//
//   cargo build --release && cd node/examples/front && npm install && npm start [-- sessions deploy streams]
//
// Needs Linux. SWIMRING, NGINX_BIN and HAPROXY_BIN name the programs. Exits with 1 if Swimring breaks a promise.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import WebSocket from "ws";
import { Site, balancers, kill, peakMebibytes, stop } from "./site.js";

const [USERS, SOCKETS, MEBIBYTES] = [200, 500, 1024];
const pick = (list) => list[Math.floor(Math.random() * list.length)];
const count = (list, holds) => list.filter(holds).length;
const now = () => performance.timeOrigin + performance.now();

/** Prints a result. Only Swimring has to keep the promise. */
function report(site, line, isKept) {
  const isBroken = !site.balancer && !isKept;
  if (isBroken) process.exitCode = 1;
  console.log(`  ${line}${isBroken ? "  <- BROKEN" : ""}`);
}

function send(port, method, path, { body, ...options } = {}) {
  return new Promise((done, fail) => {
    const request = http.request({ host: "127.0.0.1", port, method, path, agent: false, ...options }, done);
    request.on("error", (error) => fail(Object.assign(error, { isReused: request.reusedSocket })));
    if (body) body.pipe(request);
    else request.end();
  });
}

/** A browser: it has a cookie jar, keeps its connections, and sends each request to any proxy. */
class User {
  jar = new Map();
  agent = new http.Agent({ keepAlive: true });

  constructor(site, name) {
    Object.assign(this, { site, name });
  }

  async ask(method, path) {
    const cookie = [...this.jar].map((pair) => pair.join("=")).join("; ");
    for (;;) {
      try {
        const answer = await send(pick(this.site.doors), method, path, { agent: this.agent, headers: cookie ? { cookie } : {} });
        for (const set of answer.headers["set-cookie"] ?? []) this.jar.set(.../^([^=]*)=([^;]*)/.exec(set).slice(1));
        const [status, body] = [answer.statusCode, await text(answer)];
        return { status, outcome: answer.headers["x-swimring-outcome"], ...(status === 200 && JSON.parse(body)) };
      } catch (error) {
        // Browsers try the next address if one refuses, and repeat a GET if an idle connection was closed under it.
        if (error.code !== "ECONNREFUSED" && !(error.isReused && method === "GET")) {
          return { status: `${error.code}${error.isReused ? " on a kept connection" : ""}` };
        }
      }
    }
  }

  /** The first contact is four requests at once, one of them the login. */
  async logIn() {
    const login = pick([0, 1, 2, 3]);
    const answers = await Promise.all([0, 1, 2, 3].map((at) => (at === login ? this.ask("POST", `/login/${this.name}`) : this.ask("GET", "/me"))));
    this.home = answers[login].instance;
    return this;
  }
}

async function logIn(site) {
  const users = [];
  while (users.length < USERS) users.push(...(await Promise.all([...Array(10).keys()].map((at) => new User(site, `user${users.length + at}`).logIn()))));
  return users;
}

/** Lets the users read and order while `event` happens, and five more times after it. */
let orders = 0;
async function during(users, event) {
  const answers = [];
  let isOver = false;
  const browsing = users.map(async (user) => {
    for (let left = 5; left > 0; left -= isOver) {
      await sleep(Math.random() * 500);
      const [order, begun] = [Math.random() < 0.5 ? `${orders++}` : undefined, now()];
      const answer = await (order ? user.ask("POST", `/orders/${order}`) : user.ask("GET", "/me"));
      answers.push({ ...answer, order, by: user, took: now() - begun });
      if (isOver && answer.status === 503) break;
    }
  });
  await event();
  isOver = true;
  await Promise.all(browsing);
  const failed = answers.filter(({ status }) => status !== 200);
  const lost = [...new Set(answers.filter(({ status, user, by }) => status === 200 && user !== by.name).map(({ by }) => by))];
  const kinds = failed.map(({ status, outcome }) => (outcome ? `${status} ${outcome}` : status));
  const reasons = [...new Set(kinds)].map((kind) => `${count(kinds, (other) => other === kind)} × ${kind}`).join(", ");
  const slowest = Math.round(Math.max(...answers.map(({ took }) => took)));
  const requests = `${failed.length} of ${answers.length} requests failed${reasons && ` (${reasons})`}, slowest ${slowest} ms`;
  return { failed, lost, requests, line: `${lost.length} of ${users.length} sessions lost, ${requests}` };
}

/** Compares what the proxies have said of failed orders with what the instances have recorded. */
function audit(site, failed) {
  const recorded = readFileSync(site.at("orders"), "utf8").trim().split("\n");
  const [ran, failedOrders] = [new Set(recorded), failed.filter(({ order }) => order)];
  const denied = failedOrders.filter(({ outcome }) => outcome === "not_executed");
  const [untrue, twice] = [count(denied, ({ order }) => ran.has(order)), recorded.length - ran.size];
  const line = `${failedOrders.length} orders failed, ${count(failedOrders, ({ order }) => ran.has(order))} of them ran`;
  report(site, `${line}; ${denied.length} were called not_executed, ${untrue} of those ran; ${twice} ran twice`, untrue + twice === 0);
}

async function sessions() {
  for (const [name, balancer] of [["Swimring"], ...balancers.best, ...balancers.usual]) {
    console.log(`Sessions in memory: ${name}`);
    const site = await Site.start({ balancer, options: ["--session-cookie", "sid"] });
    const users = await logIn(site);
    const first = await during(users, () => {});
    report(site, `first contact: ${first.line}`, first.lost.length + first.failed.length === 0);
    if (!balancers.usual.some(([usual]) => usual === name)) {
      const joined = await during(users, () => site.add("d"));
      report(site, `d joins: ${joined.line}`, joined.lost.length + joined.failed.length === 0);
      const crashed = await during(users, () => sleep(500).then(() => site.crash(site.instances[1])));
      const isOfB = ({ home }) => home === "b";
      report(site, `b and its proxy are killed, with ${count(users, isOfB)} sessions: ${crashed.line}`, crashed.lost.every(isOfB));
      const down = await during(users, () => sleep(500).then(() => Promise.all(site.instances.map(({ app }) => kill(app)))));
      report(site, `all applications are killed: ${down.requests}`, down.failed.every(({ outcome }) => outcome));
      audit(site, [...crashed.failed, ...down.failed]);
    }
    await site.end();
  }
}

async function deploy() {
  for (const [name, balancer] of [["Swimring"], ...balancers.plain]) {
    console.log(`Sessions behind the Redis port: ${name}${balancer ? ", reloaded before and after each restart" : ""}`);
    // While a node lingers, each answer closes its connection. So the node does not have to close one just as a POST is sent on it.
    const site = await Site.start({ balancer, hasRedis: true, options: balancer ? [] : ["--linger", "3"] });
    const { line, lost, failed } = await during(await logIn(site), async () => {
      for (const instance of site.instances) await site.restart(instance);
    });
    report(site, `each instance and its node restart: ${line}`, lost.length + failed.length === 0);
    await site.end();
  }
}

async function events(site, door) {
  const [delays, begun] = [[], now()];
  let pieces = 0;
  for await (const piece of await send(door, "GET", "/rooms/lobby/events")) {
    pieces++;
    for (const [, sent] of `${piece}`.matchAll(/data: (.*)\n/g)) delays.push(now() - sent);
    if (delays.length >= 300) break;
  }
  const [median, longest] = [delays.sort((a, b) => a - b)[150], delays.at(-1)];
  const line = `${delays.length} events in ${Math.round(now() - begun)} ms across a hop arrive in ${pieces} pieces`;
  report(site, `${line}, after ${median.toFixed(1)} ms (median), ${longest.toFixed(1)} ms at most`, median < 10);
}

async function files(site, far, owner) {
  const peaks = () => [far, owner].map(({ node }) => peakMebibytes(node));
  const [before, begun] = [peaks(), now()];
  const body = Readable.from(Array(MEBIBYTES).fill(Buffer.alloc(1 << 20)));
  const up = JSON.parse(await text(await send(far.door, "PUT", "/rooms/lobby/file", { body }))).bytes;
  const turned = now();
  let down = 0;
  for await (const piece of await send(far.door, "GET", `/rooms/lobby/file?mebibytes=${MEBIBYTES}`)) down += piece.length;
  const [after, rate] = [peaks(), (ms) => `${Math.round((MEBIBYTES * 1000) / ms)} MiB/s`];
  const line = `${MEBIBYTES} MiB across a hop: up ${rate(turned - begun)}, down ${rate(now() - turned)}`;
  const isKept = up === MEBIBYTES << 20 && down === up && after.every((peak, at) => peak < before[at] + 64);
  report(site, `${line}; peak memory of the two nodes ${after.join(" and ")} MiB, before ${before.join(" and ")}`, isKept);
}

async function room(site, owner) {
  const join = async (door) => {
    const socket = new WebSocket(`ws://127.0.0.1:${door}/rooms/lobby/socket`);
    return Object.assign(socket, { instance: `${(await once(socket, "message"))[0]}` });
  };
  const fill = async (doors, what) => {
    const sockets = await Promise.all([...Array(SOCKETS).keys()].map((at) => join(doors[at % doors.length])));
    const [instances, begun] = [new Set(sockets.map(({ instance }) => instance)), now()];
    const heard = Promise.all(sockets.map((socket) => once(socket, "message", { signal: AbortSignal.timeout(10_000) })));
    sockets[0].send("hello");
    await heard;
    report(site, `${what} in ${[...instances].join(" and ")}; a message reaches all in ${Math.round(now() - begun)} ms`, instances.size === 1);
    return sockets;
  };
  const sockets = await fill(site.doors, `${SOCKETS} WebSockets of a room at three proxies are`);
  const [codes] = await Promise.all([Promise.all(sockets.map(async (socket) => (await once(socket, "close"))[0])), stop(owner.node)]);
  const orderly = count(codes, (code) => code === 1012);
  report(site, `the node ${owner.name} stops: ${orderly} are closed with 1012, "service restart"`, orderly === SOCKETS);
  await fill(site.doors.filter((door) => door !== owner.door), "they connect again, and are");
}

async function streams() {
  console.log("One instance for each room: Swimring");
  const site = await Site.start({ options: ["--key", "path:2"] });
  const { instance } = JSON.parse(await text(await send(site.doors[0], "GET", "/rooms/lobby")));
  const [owner, far] = [true, false].map((owns) => site.instances.find(({ name }) => (name === instance) === owns));
  await events(site, far.door);
  await files(site, far, owner);
  await room(site, owner);
  await site.end();
}

const parts = { sessions, deploy, streams };
const chosen = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(parts);
if (!chosen.every((name) => name in parts)) throw new Error(`the parts are ${Object.keys(parts).join(", ")}`);
for (const name of chosen) await parts[name]();
process.exit();
