// Starts and stops the processes of a site: instances of app.js, each with a proxy, which is a Swimring node, nginx or HAProxy.
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

const beside = (path) => fileURLToPath(new URL(path, import.meta.url));
const { SWIMRING = beside("../../../target/release/swimring"), NGINX_BIN = "nginx", HAPROXY_BIN = "haproxy" } = process.env;
const root = mkdtempSync(join(tmpdir(), "swimring-front-"));
const children = new Set();
process.on("exit", () => {
  children.forEach(kill);
  rmSync(root, { recursive: true, force: true, maxRetries: 3 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Starts a process in a group of its own, so that its workers can be killed with it. */
function start(command, args, env = {}) {
  const child = spawn(command, args, { stdio: ["ignore", "pipe", "pipe"], detached: true, env: { ...process.env, ...env } });
  children.add(child);
  child.log = "";
  child.stderr.on("data", (data) => (child.log = (child.log + data).slice(-4_000)));
  child.exited = new Promise((done) => child.once("exit", () => done(children.delete(child))));
  child.line = new Promise((done) => child.stdout.on("data", (data) => done(String(data).split("\n")[0])));
  return child;
}

/** Waits for `event`, and fails if the process ends first. */
const unlessEnded = (child, event) =>
  Promise.race([event, child.exited.then(() => Promise.reject(new Error(`${child.spawnfile} has ended: ${child.log}`)))]);

export function kill(child) {
  if (children.has(child)) process.kill(-child.pid, "SIGKILL");
  return child?.exited;
}

export function stop(child) {
  child.kill("SIGTERM");
  return child.exited;
}

export const peakMebibytes = (child) => Math.round(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, "utf8"))[1] / 1024);

// Below the ports that the system gives to clients, so that a port stays free while its server restarts.
let nextPort = 10_000 + Math.floor(Math.random() * 20_000);
async function freePort() {
  const [port, server] = [nextPort++, net.createServer()];
  const isFree = await new Promise((done) => server.on("error", () => done(false)).listen(port, "127.0.0.1", () => server.close(() => done(true))));
  return isFree ? port : freePort();
}

// `route` sets its cookie only beside the session cookie, as Swimring does. That is not built in, so it takes two maps.
const nginx = (sticky) => ({
  command: NGINX_BIN,
  args: (file) => ["-e", "stderr", "-p", root, "-c", file],
  reload: "SIGHUP",
  config: (door, instances, file) => `
    daemon off; pid ${file}.pid; events { worker_connections 4096; }
    http {
      access_log off; ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${root};`).join(" ")}
      map $upstream_addr $last_port { ~(\\d+)$ $1; }
      map $upstream_cookie_sid $pin { "" ""; default "route=$last_port; Path=/"; }
      upstream app {
        ${instances.map(({ port }) => `server 127.0.0.1:${port} ${sticky === "route" ? `route=${port}` : ""};`).join(" ")}
        ${{ route: "sticky route $cookie_route;", cookie: "sticky cookie route path=/;", none: "" }[sticky]}
        keepalive 64; keepalive_timeout 1s;
      }
      server {
        listen 127.0.0.1:${door};
        location / {
          proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection "";
          ${sticky === "route" ? "add_header Set-Cookie $pin;" : ""}
        }
      }
    }`,
});

const haproxy = (cookie) => ({
  command: HAPROXY_BIN,
  args: (file) => ["-W", "-db", "-f", file],
  reload: "SIGUSR2",
  config: (door, instances) => `
    global
      maxconn 4000
    defaults
      mode http
      timeout connect 1s
      timeout client 60s
      timeout server 60s
      retries 3
      option redispatch 1
      option idle-close-on-response
    listen app
      bind 127.0.0.1:${door}
      balance roundrobin
      option httpchk GET /healthz
      ${cookie}
      ${instances.map(({ name, port }) => `server ${name} 127.0.0.1:${port} cookie ${name} check inter 1s fall 2 rise 1`).join("\n")}\n`,
});

const hasNginx = /nginx\/1\.(29\.([6-9]|\d\d)|[3-9]\d)/.test(spawnSync(NGINX_BIN, ["-v"]).stderr ?? "");
const hasHaproxy = spawnSync(HAPROXY_BIN, ["-v"]).status === 0;
if (!hasNginx) console.log("Skipping nginx: set NGINX_BIN to one with `sticky`, which is 1.29.6 or later.");
if (!hasHaproxy) console.log("Skipping HAProxy: install it, or set HAPROXY_BIN.");
const installed = (ofNginx, ofHaproxy) => Object.entries({ ...(hasNginx && ofNginx), ...(hasHaproxy && ofHaproxy) });

/** The other proxies, by name: with their best settings for sessions, with their usual ones, and without any. */
export const balancers = {
  best: installed({ "nginx, sticky route": nginx("route") }, { "HAProxy, cookie prefix": haproxy("cookie sid prefix") }),
  usual: installed({ "nginx, sticky cookie": nginx("cookie") }, { "HAProxy, cookie insert": haproxy("cookie route insert indirect nocache") }),
  plain: installed({ nginx: nginx("none") }, { HAProxy: haproxy("") }),
};

export class Site {
  instances = [];

  /** `balancer`: the proxies, if they are not nodes. `options`: for the nodes. `hasRedis`: the nodes keep the sessions. */
  static async start(settings) {
    const site = Object.assign(new Site(), { directory: mkdtempSync(join(root, "site-")), options: [] }, settings);
    site.hasNodes = !site.balancer || site.hasRedis;
    site.swimring("certs", "ca", "--cluster", "front", "--out", "ca");
    await site.add("a", "b", "c");
    return site;
  }

  swimring(...args) {
    return execFileSync(SWIMRING, args, { cwd: this.directory, stdio: "pipe" });
  }

  at(name) {
    return join(this.directory, name);
  }

  get doors() {
    return this.instances.map(({ door }) => door);
  }

  async add(...names) {
    const added = [];
    for (const name of names) {
      this.swimring("certs", "issue", "--ca", "ca", "--name", name, "--out", name);
      const instance = { name, port: await freePort(), door: await freePort(), redis: await freePort() };
      await this.startNode(instance);
      added.push(instance);
      this.instances.push(instance);
    }
    await Promise.all(added.map((instance) => this.startApp(instance)));
    await this.balance(this.instances);
    await this.settle();
  }

  async startNode(instance) {
    if (!this.hasNodes) return;
    const { name, port, door, redis } = instance;
    const args = ["node", "--identity", this.at(name), "--admin", this.at(`${name}.sock`), "--listen", "127.0.0.1:0", "--log-format", "json"];
    args.push(...this.instances.filter((other) => other !== instance).flatMap(({ gossip }) => ["--seed", gossip]), ...this.options);
    if (!this.balancer) args.push("--app", `127.0.0.1:${port}`, "--app-health", "/healthz", "--front", `127.0.0.1:${door}`);
    if (this.hasRedis) args.push("--redis", `127.0.0.1:${redis}`);
    instance.node = start(SWIMRING, args);
    instance.gossip = JSON.parse(await unlessEnded(instance.node, instance.node.line)).gossip;
  }

  async startApp(instance) {
    const env = { PORT: instance.port, NAME: instance.name, ORDERS: this.at("orders") };
    instance.app = start(process.execPath, [beside("app.js")], { ...env, REDIS_URL: this.hasRedis ? `redis://127.0.0.1:${instance.redis}` : "" });
    await unlessEnded(instance.app, instance.app.line);
  }

  /** Tells each balancer which instances there are. Nodes need no such step. */
  async balance(instances) {
    if (!this.balancer) return;
    const { command, args, reload, config } = this.balancer;
    for (const instance of this.instances) {
      const file = this.at(`${instance.name}.conf`);
      writeFileSync(file, config(instance.door, instances, file));
      if (instance.proxy) instance.proxy.kill(reload);
      else instance.proxy = start(command, args(file));
    }
    await Promise.all(this.instances.map(({ proxy }) => unlessEnded(proxy, sleep(700))));
  }

  /** Waits until the nodes agree, and know of each other's applications. */
  async settle() {
    if (!this.hasNodes) return;
    await sleep(700);
    const check = start(SWIMRING, ["check", "--wait", "30", "--admin", this.at(`${this.instances.at(-1).name}.sock`)]);
    await check.exited;
    if (check.exitCode !== 0) throw new Error(`swimring check: ${await check.line}`);
  }

  /** A deploy of one instance: the node stops first, then the application. */
  async restart(instance) {
    await this.balance(this.instances.filter((other) => other !== instance));
    for (const child of this.balancer ? [instance.app, instance.node] : [instance.node, instance.app]) await stop(child);
    await this.startNode(instance);
    await this.startApp(instance);
    await this.balance(this.instances);
    await this.settle();
  }

  /** As if its machine had crashed. */
  crash({ app, node, proxy }) {
    return Promise.all([node, proxy, app].map(kill));
  }

  end() {
    return Promise.all(this.instances.map((instance) => this.crash(instance)));
  }
}
