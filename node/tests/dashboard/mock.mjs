// Answers what a node answers about its cluster, without a cluster, for the tests of the dashboard.
// To look at the page by hand: `node mock.mjs --members 300 --situation dead --port 8080`.
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { fileURLToPath } from 'node:url';
import { json as bodyOf } from 'node:stream/consumers';
import { parseArgs } from 'node:util';

const PAGE = new URL('../../src/server/dashboard/page.html', import.meta.url);
const ARCS = 1 << 20;
export const TOKEN = '5d1f0c0de5d1f0c0de5d1f0c0de5d1f0';
export const POLICY =
  "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; img-src data:; " +
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
export const SITUATIONS = ['well', 'dead', 'ejected', 'cut_off', 'calls_blocked', 'views_differ', 'moving', 'front', 'load', 'hostile', 'sparse'];

/** Names that a page must show as they are. Each would set `window.broken` if it ran. */
export const HOSTILE = [
  '<img src=x onerror="window.broken=1">',
  '"><script>window.broken=1</script>',
  '__proto__',
  '\u202Egnp.exe',
  'a-name-without-any-place-to-break-it-that-goes-on-and-on-and-on-and-on-and-on-and-on-and-on-and-on-and-on',
];

const ILLNESS = '/health answers 500';

const digest = text => {
  let hash = 0x811c9dc5;
  for (const char of text) hash = Math.imul(hash ^ char.codePointAt(0), 0x01000193) >>> 0;
  // The last characters must count as much as the first ones.
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return ((hash ^ (hash >>> 16)) >>> 0).toString(16).padStart(8, '0').repeat(4);
};
/** The same number from 0 to 1 for the same text, in every run. */
const chance = text => Number.parseInt(digest(text).slice(0, 8), 16) / 2 ** 32;
const thousands = new Intl.NumberFormat('en');
const list = names => (names.length < 2 ? names.join() : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`);

export class Cluster {
  constructor({ members = 3, situation = 'well' } = {}) {
    this.situation = situation;
    this.started = Date.now();
    this.cordoned = false;
    const names = Array.from({ length: members }, (_, i) =>
      members <= 26 ? String.fromCharCode(97 + i) : `web-${String(i + 1).padStart(3, '0')}`,
    );
    if (situation === 'hostile') names.splice(1, Math.min(HOSTILE.length, members - 1), ...HOSTILE.slice(0, members - 1));
    this.names = names;
    this.self = names[0];
    this.victim = names[Math.min(names.length - 1, 16)]; // the member that has the problem
    this.events = this.history();
  }

  elapsed = () => (Date.now() - this.started) / 1_000;
  before = seconds => new Date(this.started - seconds * 1_000).toISOString();

  /** Members that own keys, with their weights. */
  owners(without = [], add = []) {
    const owners = new Map();
    for (const name of this.names) {
      if (['dead', 'ejected'].includes(this.situation) && name === this.victim) continue;
      if (this.cordoned && name === this.self) continue;
      if (!without.includes(name)) owners.set(name, this.weight(name));
    }
    for (const text of add) {
      const [, name, weight] = /^(.*?)(?::(\d+))?$/s.exec(text);
      owners.set(name, Number(weight ?? 1));
    }
    // Real shares are not quite equal.
    for (const [name, weight] of owners) owners.set(name, weight * (0.98 + 0.04 * chance(name)));
    const total = [...owners.values()].reduce((sum, weight) => sum + weight, 0);
    return new Map([...owners].map(([name, weight]) => [name, weight / total]));
  }

  weight = name => (this.names.length > 10 && chance(`weight ${name}`) < 0.1 ? 2 : 1);

  history() {
    const { names, victim, self } = this;
    const events = [];
    // The texts are log lines, as real nodes send them.
    const add = (ago, node, kind, about, text, sentence = text) => events.push({ at: this.before(ago), node, kind, about, text, sentence });
    const own = (ago, name, kind, text, action) => add(ago, name, kind, name, text, `${name} ${action}`);
    const notice = (ago, kind, about, text, action) =>
      add(ago, self, kind, about, `${text} (name ${about}, address 10.0.0.2:7946)`, `${about} ${action}`);
    const second = names[1 % names.length];
    names.forEach((name, i) => {
      const ago = 90_000 + (names.length - i) * 40;
      own(ago, name, 'joined', `this node is in its cluster (members ${i + 1})`, 'joined');
      own(ago - 4, name, 'ready', 'other members can dial this node, or there are no others', 'became ready for keys');
    });
    own(4_000, second, 'draining', 'this node is cordoned: it gives up its keys', 'got cordoned');
    own(3_999, second, 'ready', 'this node takes keys again', 'resumed taking keys');
    notice(3_998, 'down', second, 'the process of a member has ended without leaving', 'exited without leaving the cluster');
    notice(3_998, 'joined', second, 'a member is alive again, with a new process', 'restarted');
    own(3_998, second, 'joined', `this node is in its cluster (members ${names.length})`, 'joined');
    notice(3_995, 'left', second, 'a member has left', 'left gracefully');
    notice(3_990, 'joined', second, 'a member is alive', 'joined');
    if (this.situation === 'dead') notice(128, 'down', victim, 'a member is down', 'stopped answering');
    if (this.situation === 'ejected')
      add(20, victim, 'problem', null, 'this process was paused (stall_ms 6692)', 'this process was paused for 6692 ms');
    if (this.situation === 'calls_blocked') add(62, self, 'problem', victim, `${victim} cannot be reached for calls`);
    if (this.situation === 'cut_off') add(48, victim, 'problem', victim, `${victim} cannot connect to any other member`);
    if (this.situation === 'hostile') add(5, HOSTILE[0], 'problem', HOSTILE[1 % names.length], `${HOSTILE[0]} says "${HOSTILE[1]}"`);
    return events.sort((a, b) => (a.at < b.at ? -1 : Number(a.at > b.at)));
  }

  problems() {
    const { victim, self, names, situation } = this;
    const others = names.filter(name => name !== victim);
    const note = {
      severity: 'note',
      kind: 'releases',
      members: [names.at(-1)],
      text: `members run different releases: 0.1.2 on ${names.at(-1)}; 0.1.3 on the others`,
      advice: 'finish the upgrade: restart the members one after another',
    };
    switch (situation) {
      case 'dead':
        return [
          {
            severity: 'error',
            kind: 'dead',
            members: [victim],
            text: `${victim} is dead or cut off: ${list(others.slice(0, 2))} got no answer 2 min ago`,
            advice: 'start a process only if it has ended',
          },
          {
            severity: 'warning',
            kind: 'copies_missing',
            members: others.slice(0, 2),
            text: '812 values have no copy yet',
            advice: 'wait until they are copied before you restart another member',
          },
          note,
        ];
      case 'ejected':
        return [
          {
            severity: 'error',
            kind: 'calls_unreachable',
            members: [victim],
            text: `the port for calls of ${victim} is blocked, and other members serve its keys`,
            advice: 'open this UDP port in its firewall',
          },
        ];
      case 'cut_off':
        return [
          {
            severity: 'error',
            kind: 'gossip_unreachable',
            members: [victim],
            text: `${victim} cannot connect to the other members, but they can connect to ${victim}`,
            advice: `let UDP packets out in the firewall of ${victim}`,
          },
        ];
      case 'calls_blocked':
        return [
          {
            severity: 'error',
            kind: 'calls_unreachable',
            members: [victim],
            text: `${victim} cannot be reached for calls at 10.0.0.17:7947: the other members get no answer`,
            advice: `open this UDP port in the firewall of ${victim}`,
          },
        ];
      case 'views_differ':
        return [
          {
            severity: 'warning',
            kind: 'views_differ',
            members: [victim],
            text: `${victim} believes that ${self} is dead, the other members do not`,
            advice: `look whether ${victim} and ${self} can reach each other in both directions`,
          },
        ];
      case 'front':
        return [
          {
            severity: 'warning',
            kind: 'app_ill',
            members: [victim],
            text: `the application at ${victim} is ill, and its requests go to other instances: ${ILLNESS}`,
            advice: "look at the application's log, and check --app and --app-health",
          },
        ];
      case 'load':
        return [
          {
            severity: 'note',
            kind: 'uneven_load',
            members: [names[1]],
            text: `${names[1]} serves 2000 calls a second, 2.6 times the mean: 75 % are for the key with the hash 5d1f0c0de5d1 (chat)`,
            advice: 'split that key, or cache its value at the callers',
          },
        ];
      case 'hostile':
        return [
          {
            severity: 'error',
            kind: 'state_not_stored',
            members: [HOSTILE[0]],
            text: `${HOSTILE[0]} cannot write its state directory: ${HOSTILE[1]}`,
            advice: HOSTILE[0],
          },
        ];
      default:
        return [];
    }
  }

  /** The second member's application leaves, the fourth member has none, and the fifth has no door either. */
  front(name, index) {
    if (this.situation === 'hostile') return { app: index === 2 ? HOSTILE[0] : 'ill', problem: HOSTILE[index % HOSTILE.length] };
    if (this.situation !== 'front' || (index === 4 && name !== this.victim)) return undefined;
    const app = name === this.victim ? 'ill' : index === 1 ? 'leaving' : index === 3 ? null : 'well';
    const since = pace => Math.round(pace * this.elapsed());
    return {
      app,
      problem: app === 'ill' ? ILLNESS : null,
      running: app === 'well' ? 17 : 0,
      answered: 50_000 + since(200),
      refused: 4 + since(index === 0 ? 30 : 0),
      not_executed: since(index === 0 ? 20 : 0),
      unknown: 2 + since(index === 0 ? 10 : 0),
    };
  }

  /** The second member cannot write, and the fourth waits for the saved values of another node. */
  saving(index) {
    const well = { is_loading: false, awaited: [], awaited_members: 0, file_bytes: 3 << 20, unsaved_for_s: 0, problem: null, damaged_bytes: 0 };
    if (this.situation === 'hostile') return { ...well, awaited: [HOSTILE[0]], problem: HOSTILE[1] };
    if (this.situation !== 'front') return null;
    if (index === 1) return { ...well, unsaved_for_s: 90, problem: 'No space left on device', damaged_bytes: 4_096 };
    return index === 3 ? { ...well, is_loading: true, awaited: ['old-1'] } : well;
  }

  /** In the situation `load`, the second member has a hot key, and the third runs a release that reports no load. */
  load(index) {
    const { situation } = this;
    if (situation === 'load' && index === 2) return undefined;
    const isBusy = index === 1 && ['load', 'hostile'].includes(situation);
    // The first member is almost idle: its only key gets 0.6 calls a second.
    const idle = { recent_calls: 36, hot_keys: [{ service: 'chat', hash: '1d1e1d1e1d1e', calls: 36 }] };
    const pace = isBusy ? 2_000 : 100;
    const hot = { service: situation === 'hostile' ? HOSTILE[1] : 'chat', hash: '5d1f0c0de5d1', calls: 90_000 };
    return {
      served: Math.round(1e6 + pace * this.elapsed()),
      cpu_ms: Math.round(90_000 + (pace / 4) * this.elapsed()),
      recent_calls: 60 * pace,
      recent_s: 60,
      hot_keys: isBusy ? [hot] : undefined,
      ...(index === 0 && idle),
    };
  }

  /** The first member hands two shards to the second. No member runs the work `report`. */
  work(index) {
    if (!['load', 'hostile'].includes(this.situation) || index > 1) return undefined;
    const idle = { shards: 8, running: [], waiting: [], waits_for: [], waited_s: 0, stopping: [], overdue: [], failing: [] };
    const name = this.situation === 'hostile' ? HOSTILE[1] : 'orders';
    const own =
      index === 0
        ? { running: [7, 0, 1, 2, 3], stopping: [4, 5], overdue: [5] }
        : { waiting: [4, 5], waits_for: [this.self], waited_s: 12, failing: [6] };
    return [
      { ...idle, name, ...own },
      { ...idle, name: 'report', shards: 1 },
    ];
  }

  /** The second member has not heard yet that `backup` has failed. */
  jobs(index) {
    if (!['load', 'hostile'].includes(this.situation) || index > 1) return undefined;
    const now_ms = 1_800_000_000_000;
    const member = this.self;
    const idle = { shards: 1, schedule: 'every 1m', troubles: [], running: null, last: null, next_ms: now_ms + 20_000, now_ms, revision: 1 };
    if (index === 1) return [{ ...idle, name: 'backup' }];
    const failure = this.situation === 'hostile' ? HOSTILE[1] : 'exit status: 3';
    return [
      { ...idle, name: 'audit' },
      { ...idle, name: 'backup', revision: 2, troubles: ['failed'], last: { member, ended_ms: now_ms - 40_000, failure } },
      { ...idle, name: 'export', troubles: ['hanging'], running: { member, began_ms: now_ms - 150_000 } },
      { ...idle, name: 'mail', troubles: ['unoffered', 'late'], next_ms: now_ms - 90_000 },
    ];
  }

  /** In the situation `load`, the first member has a slow script, and the second a command that always fails. */
  requests(index) {
    if (!['load', 'hostile'].includes(this.situation) || index > 1) return undefined;
    const error = this.situation === 'hostile' ? HOSTILE[0] : 'WRONGTYPE';
    const slow = { kind: 'redis', name: 'eval', requests: 40, failed: 0, slow: 4, slowest: { took_ms: 2_500, waited_for: 'handler' } };
    const failing = { kind: 'redis', name: 'incr', requests: 300, failed: 300, error, slow: 0 };
    return { troubles: [index === 0 ? slow : failing] };
  }

  /** In the situation `ejected`, the second member is impaired too, but keeps its keys. */
  impaired(name, index) {
    if (this.situation !== 'ejected') return {};
    if (name === this.victim) return { phase: 'joining', impairment: { fault: 'blocked_port', is_ejected: true } };
    return index === 1 ? { impairment: { fault: 'stuck_runtime', is_ejected: false } } : {};
  }

  report(name, index) {
    const { victim, self, names, situation } = this;
    const seconds = this.elapsed();
    const pace = 40 + Math.round(chance(name) * 900);
    const others = names.filter(other => other !== name);
    const moving = { claiming: 0, repairing: 0, offering: 0, checking: 0 };
    const left = (share, most) => Math.max(0, Math.round(most * share * (1 - seconds / 240)));
    if (situation === 'moving' && index % 7 === 2) Object.assign(moving, { claiming: left(1, 48_000), repairing: left(0.6, 20_000) });
    if (situation === 'moving' && index % 7 === 0) Object.assign(moving, { offering: left(1, 16_000), checking: left(1, 9_000) });
    if (situation === 'dead' && index === 0) moving.repairing = 812;
    const unreachable = [];
    if (situation === 'calls_blocked' && name !== victim) unreachable.push({ name: victim, port: 'calls', for_s: 60 + (index % 5) });
    if (situation === 'cut_off' && name === victim)
      for (const other of others) unreachable.push({ name: other, port: 'gossip', for_s: 48 });
    const hit = situation === 'calls_blocked' && name !== victim;
    const entries = 1_000 + Math.round(chance(`entries ${name}`) * 300);
    return {
      release: situation === 'dead' && name === names.at(-1) ? '0.1.2' : '0.1.3',
      uptime_s: Math.round(90_000 + seconds - index * 40),
      view: digest(situation === 'views_differ' && name === victim ? 'other' : 'view'),
      clock_offset_ms: Math.round(chance(`clock ${name}`) * 8 - 4),
      suspects: situation === 'cut_off' && name === victim ? others.slice(0, 3) : [],
      unreachable,
      round_trip_us: Object.fromEntries(others.slice(0, 32).map(other => [other, 180 + Math.round(chance(name + other) * 400)])),
      calls: {
        ok: Math.round(1e6 + pace * (seconds + 2 * Math.sin(seconds / 7 + index))),
        failed: 3,
        not_executed: Math.round(hit ? 12 * seconds : 1),
        unknown: 0,
        running: index % 4,
        p50_us: 90 + Math.round(chance(`p50 ${name}`) * 80),
        p99_us: Math.round((700 + chance(`p99 ${name}`) * 600) * (hit ? 4 : 1)),
      },
      data: { entries, bytes: entries * 870, entries_max: 1_000_000, bytes_max: 1 << 30, ...moving, saving: this.saving(index) },
      front: this.front(name, index),
      certificate_expires: new Date(
        this.started + (name === names.at(-1) && situation === 'dead' ? 5 : 300 + (index % 60)) * 86_400_000,
      ).toISOString(),
      findings:
        situation === 'hostile' && index === 1
          ? [{ kind: HOSTILE[0], text: `the state directory cannot be written: ${HOSTILE[1]}`, for_s: 40 }]
          : [],
    };
  }

  cluster() {
    const { victim, self, names, situation } = this;
    const at = new Date().toISOString();
    if (situation === 'sparse') return this.sparse(at);
    const shares = this.owners();
    const dead = situation === 'dead' ? victim : null;
    const members = names
      .map((name, i) => ({
        name,
        id: digest(name),
        state: name === dead ? 'down' : 'alive',
        phase: this.cordoned && name === self ? 'draining' : situation === 'moving' && i % 7 === 2 ? 'joining' : 'ready',
        incarnation: `${1 + (i % 3)}.${i % 5}`,
        gossip: `10.0.${i >> 8}.${i & 255}:7946`,
        calls: `10.0.${i >> 8}.${i & 255}:7947`,
        zone: situation === 'hostile' ? HOSTILE[i] : names.length > 10 ? `zone-${1 + (i % 3)}` : null,
        weight: this.weight(name),
        tags: situation === 'hostile' ? { [HOSTILE[0]]: HOSTILE[1] } : { role: i % 5 ? 'web' : 'worker' },
        arcs: Math.round((shares.get(name) ?? 0) * ARCS),
        share: shares.get(name) ?? 0,
        silent_s: name === dead ? 130 + Math.round(this.elapsed()) : null,
        release: name === dead ? null : this.report(name, i).release,
        report: name === dead ? null : this.report(name, i),
        load: name === dead ? undefined : this.load(i),
        copies: name === dead ? undefined : situation === 'hostile' ? i % 3 : 1,
        requests: this.requests(i),
        work: this.work(i),
        jobs: this.jobs(i),
        ...this.impaired(name, i),
      }))
      .sort((a, b) => (a.name < b.name ? -1 : 1));
    const problems = this.problems();
    const headline = dead ? `${dead} is dead or cut off, and no value was lost` : problems.find(problem => problem.severity !== 'note')?.text;
    const values = members.reduce((sum, member) => sum + (member.report?.data.entries ?? 0), 0) >> 1;
    const agree = names.filter(name => name !== dead && !(situation === 'views_differ' && name === victim));
    const views = [{ view: digest('view'), members: agree, differences: [] }];
    if (situation === 'views_differ')
      views.push({ view: digest('other'), members: [victim], differences: [{ name: self, state: 'down', here: 'alive' }] });
    return {
      cluster: situation === 'hostile' ? HOSTILE[0] : 'demo',
      self,
      at,
      view: digest('view'),
      summary: headline ?? `all well: ${names.length} members, ${thousands.format(values)} values, every value has its copies`,
      problems,
      members,
      views,
      lost: dead
        ? [
            { name: names.at(-1), at: this.before(40_000), by: [self], is_back: true },
            { name: dead, at: this.before(128), by: agree.slice(0, 2), is_back: false },
          ]
        : [],
    };
  }

  /** Everything that may be unknown is unknown. */
  sparse(at) {
    const members = this.names.map((name, i) => ({
      name,
      id: digest(name),
      state: 'alive',
      phase: 'ready',
      incarnation: '1.0',
      gossip: null,
      calls: null,
      zone: null,
      weight: null,
      tags: null,
      arcs: null,
      share: null,
      silent_s: null,
      release: null,
      report: i
        ? null
        : {
            release: null,
            uptime_s: null,
            view: null,
            clock_offset_ms: null,
            suspects: [],
            unreachable: [],
            round_trip_us: {},
            calls: null,
            data: null,
            certificate_expires: null,
            findings: [],
          },
    }));
    return {
      cluster: 'demo',
      self: this.self,
      at,
      view: digest('view'),
      summary: 'most members did not answer in time',
      problems: [{ severity: 'unheard of', kind: 'new', members: [], text: 'most members did not answer in time', advice: null }],
      members,
      views: [],
      lost: [],
      later: 'fields of a later release',
    };
  }

  ring(slices) {
    const owners = [...this.owners()];
    const pick = i => {
      let at = chance(`slice ${i}`) * owners.reduce((sum, [, share]) => sum + share, 0);
      return (owners.find(([, share]) => (at -= share) < 0) ?? owners[0])[0];
    };
    const shares = owners.map(([, share]) => share);
    return {
      arcs: ARCS,
      digest: digest('ring'),
      owners: Object.fromEntries(owners.map(([name, share]) => [name, Math.round(share * ARCS)])),
      max_over_mean: Math.round(((Math.max(...shares) * shares.length) / shares.reduce((a, b) => a + b)) * 1_000) / 1_000,
      slices: Array.from({ length: slices }, (_, i) => pick(i)),
    };
  }

  plan(query) {
    const before = this.owners();
    const after = this.owners(query.getAll('without'), query.getAll('add'));
    const names = [...new Set([...before.keys(), ...after.keys()])].sort();
    const owners = names.map(name => ({ name, before: before.get(name) ?? 0, after: after.get(name) ?? 0 }));
    const holders = owners.map(owner => ({ name: owner.name, fill_after: owner.after }));
    return { moved: owners.reduce((sum, { before: was, after: is }) => sum + Math.max(0, is - was), 0), owners, holders };
  }

  explain(key) {
    const owners = [...this.owners().keys()];
    const at = Math.floor(chance(key) * owners.length);
    const [owner, copy] = [owners[at], owners[(at + 1) % owners.length]];
    return {
      key,
      arc: Math.floor(chance(key) * ARCS),
      owner,
      copies: [copy],
      next_owner: copy,
      present: true,
      bytes: 120,
      expires_s: 1_740,
      believed: Object.fromEntries(owners.map(name => [name, this.situation === 'views_differ' && name === this.victim ? name : owner])),
      text: [
        ...(this.situation === 'front' ? [`requests with this key go to the application at ${owner}`] : []),
        `${owner} owns it, and has a value of 120 bytes`,
        `${copy} has the copy, and would take over if ${owner} died`,
      ],
    };
  }
}

/** Serves the page and a cluster on a port of this machine. `silent` makes the node drop every request, as a dead one does. A text in
 *  `refusal` is all that it says of the cluster then. */
export async function start({ port = 0, ...options } = {}) {
  const mock = { cluster: new Cluster(options), silent: false, refusal: null, requests: [], orders: [] };
  const server = http.createServer((request, response) => {
    const url = new URL(request.url, 'http://localhost');
    mock.requests.push(`${request.method} ${request.url}`);
    if (mock.silent) return request.socket.destroy();
    const send = (status, type, body) =>
      response
        .writeHead(status, {
          'content-type': type,
          'cache-control': 'no-store',
          'content-security-policy': POLICY,
          'x-content-type-options': 'nosniff',
        })
        .end(body);
    const json = body => send(200, 'application/json', JSON.stringify(body));
    const { cluster } = mock;
    const path = url.pathname.replace(/^\/behind-a-proxy/, '');
    const allowed = request.headers.authorization === `Bearer ${TOKEN}`;
    switch (`${request.method} ${path}`) {
      case 'GET /':
        return send(200, 'text/html; charset=utf-8', readFileSync(PAGE));
      case 'GET /cluster':
        return mock.refusal ? send(503, 'text/plain', mock.refusal) : json(cluster.cluster());
      case 'GET /ring':
        return json(cluster.ring(Number(url.searchParams.get('slices') ?? 360)));
      case 'GET /ring/plan':
        return json(cluster.plan(url.searchParams));
      case 'GET /events': {
        const after = Number(url.searchParams.get('after') ?? 0);
        return json({ next: cluster.events.length, events: cluster.events.slice(after).slice(-1_000) });
      }
      case 'GET /explain':
        return allowed
          ? json(cluster.explain(url.searchParams.get('key')))
          : send(401, 'text/plain', 'the admin token is missing or wrong\n');
      case 'POST /order':
        if (!allowed) return send(401, 'text/plain', 'the admin token is missing or wrong\n');
        if (cluster.names.length === 1) return send(409, 'text/plain', 'this is the last node that owns keys\n');
        return void bodyOf(request).then(order => {
          const member = url.searchParams.get('member');
          mock.orders.push({ member, ...order });
          if (member === cluster.self && order.order.endsWith('cordon')) cluster.cordoned = order.order === 'cordon';
          json({});
        });
      default:
        return send(404, 'text/plain', 'no such page\n');
    }
  });
  await new Promise(resolve => server.listen(port, '127.0.0.1', resolve));
  mock.url = `http://127.0.0.1:${server.address().port}/`;
  mock.close = () =>
    new Promise(resolve => {
      server.close(resolve);
      server.closeAllConnections();
    });
  return mock;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { values } = parseArgs({
    options: {
      members: { type: 'string', default: '3' },
      situation: { type: 'string', default: 'well' },
      port: { type: 'string', default: '8080' },
    },
  });
  const { url } = await start({ members: Number(values.members), situation: values.situation, port: Number(values.port) });
  console.log(`${url}#token=${TOKEN}`);
}
