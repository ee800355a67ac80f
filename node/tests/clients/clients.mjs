// Libraries from npm, unmodified, with a node at each port: `node clients.mjs PORT PORT`.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import fastifyLimit from '@fastify/rate-limit';
import KeyvRedis from '@keyv/redis';
import { RedisStore } from 'connect-redis';
import OldRedisStore from 'connect-redis-7';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import Fastify from 'fastify';
import IORedis from 'ioredis';
import Keyv from 'keyv';
import koaRedis from 'koa-redis';
import { RedisStore as LimitStore } from 'rate-limit-redis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import * as redis6 from 'redis';
import * as redis5 from 'redis-5';
import Redlock from 'redlock';
import { Server } from 'socket.io';
import { io as connect } from 'socket.io-client';

const [first, second] = process.argv.slice(2);
const versionOf = name => JSON.parse(readFileSync(`node_modules/${name}/package.json`)).version;
let failures = 0;

async function check(name, run) {
  const late = new Promise((_, reject) => setTimeout(reject, 15_000, new Error('no answer for 15 s')));
  try {
    await Promise.race([run(), late]);
    console.log(`${name} ${versionOf(name)}: works`);
  } catch (error) {
    failures += 1;
    console.log(`${name} ${versionOf(name)}: ${error.stack}`);
  }
}

async function client(library, port) {
  const made = library.createClient({ url: `redis://127.0.0.1:${port}` });
  made.on('error', error => console.log(`connection: ${error.message}`));
  return made.connect();
}

async function listen(app) {
  const server = app.listen ? app.listen(0) : http.createServer(app).listen(0);
  await new Promise(done => server.once('listening', done));
  return server.address().port;
}

async function get(port, path, cookie) {
  const answer = await fetch(`http://127.0.0.1:${port}${path}`, { headers: cookie ? { cookie } : {} });
  return { status: answer.status, text: await answer.text(), cookie: answer.headers.get('set-cookie')?.split(';')[0] };
}

async function commands(library) {
  const [a, b] = [await client(library, first), await client(library, second)];
  assert.equal(await a.set('text', 'a', { EX: 100 }), 'OK');
  assert.equal(await b.get('text'), 'a');
  assert.deepEqual(await a.multi().set('{m}x', '1').incr('{m}x').get('{m}x').exec(), ['OK', 2, '2']);
  await a.hSet('hash', { one: '1', two: '2' });
  assert.deepEqual({ ...(await b.hGetAll('hash')) }, { one: '1', two: '2' });
  const keys = [];
  for await (const some of b.scanIterator({ MATCH: 'te*' })) keys.push(...[some].flat());
  assert.deepEqual(keys, ['text']);
  const heard = new Promise(done => b.duplicate().connect().then(of => of.subscribe('news', done).then(() => a.publish('news', 'hi'))));
  assert.equal(await heard, 'hi');
  await a.del(['text', 'hash', '{m}x']);
}

await check('redis', () => commands(redis6));
await check('redis-5', () => commands(redis5));

const [a, b, io] = [await client(redis6, first), await client(redis6, second), new IORedis(first)];

await check('ioredis', async () => {
  assert.equal(await io.set('i', 1, 'EX', 100), 'OK');
  assert.deepEqual(await io.pipeline().incr('i').mget('i', 'none').exec(), [[null, 2], [null, ['2', null]]]);
  io.defineCommand('addTwice', { numberOfKeys: 1, lua: 'redis.call("incrby", KEYS[1], ARGV[1]) return redis.call("incrby", KEYS[1], ARGV[1])' });
  assert.equal(await io.addTwice('i', 5), 12);
});

for (const [name, Store] of [['connect-redis', RedisStore], ['connect-redis-7', OldRedisStore]]) {
  await check(name, async () => {
    const apps = [a, b].map(of => {
      const app = express();
      app.use(session({ store: new Store({ client: of, prefix: name }), secret: 'x', resave: false, saveUninitialized: false }));
      app.get('/login', (request, response) => {
        request.session.user = 'ada';
        // express-session holds back the last byte until the session is saved, so the body needs one.
        response.send('welcome');
      });
      return app.get('/', (request, response) => response.send(request.session.user ?? 'nobody'));
    });
    const ports = await Promise.all(apps.map(listen));
    const { cookie } = await get(ports[0], '/login');
    assert.equal((await get(ports[1], '/', cookie)).text, 'ada');
    assert.equal((await get(ports[1], '/')).text, 'nobody');
  });
}

await check('koa-redis', async () => {
  const store = koaRedis({ port: first });
  await store.set('sid', { a: 1 }, 10_000);
  assert.deepEqual(await store.get('sid'), { a: 1 });
  await store.destroy('sid');
  assert.equal(await store.get('sid'), null);
});

await check('keyv', async () => {
  const store = new Keyv(new KeyvRedis(`redis://127.0.0.1:${second}`));
  await store.set('a', 1, 1_000);
  assert.deepEqual([await store.get('a'), await store.delete('a'), await store.get('a')], [1, true, undefined]);
  await store.clear();
});

await check('rate-limiter-flexible', async () => {
  for (const storeClient of [a, io]) {
    const limiter = new RateLimiterRedis({ storeClient, useRedisPackage: storeClient === a, points: 3, duration: 60, keyPrefix: storeClient === a ? 'n' : 'i' });
    const allowed = await Promise.all(Array.from({ length: 9 }, () => limiter.consume('ip').then(() => 1, refused => (refused instanceof Error ? Promise.reject(refused) : 0))));
    assert.equal(allowed.reduce((sum, one) => sum + one), 3);
  }
});

const statuses = async ask => [await ask(), await ask(), await ask()];

await check('rate-limit-redis', async () => {
  const app = express();
  const store = new LimitStore({ sendCommand: (...command) => a.sendCommand(command) });
  app.use(rateLimit({ windowMs: 60_000, limit: 2, store }));
  app.get('/', (_, response) => response.send(''));
  const port = await listen(app);
  assert.deepEqual(await statuses(async () => (await get(port, '/')).status), [200, 200, 429]);
});

await check('@fastify/rate-limit', async () => {
  const app = Fastify();
  await app.register(fastifyLimit, { max: 2, timeWindow: 60_000, redis: io });
  app.get('/', () => '');
  assert.deepEqual(await statuses(async () => (await app.inject('/')).statusCode), [200, 200, 429]);
});

await check('redlock', async () => {
  const locks = new Redlock([io], { retryCount: 0 });
  const lock = await locks.lock('lock', 5_000);
  await assert.rejects(locks.lock('lock', 5_000));
  await (await lock.extend(5_000)).unlock();
  await (await locks.lock('lock', 100)).unlock();
});

await check('@socket.io/redis-adapter', async () => {
  const servers = await Promise.all([first, second].map(async port => {
    const web = http.createServer();
    const server = new Server(web, { adapter: createAdapter(await client(redis6, port), await client(redis6, port)) });
    await new Promise(done => web.listen(0, done));
    return { server, port: web.address().port };
  }));
  const user = connect(`http://127.0.0.1:${servers[1].port}`);
  await new Promise(done => user.once('connect', done));
  const heard = new Promise(done => user.once('news', done));
  servers[0].server.emit('news', 'hi');
  assert.equal(await heard, 'hi');
  assert.equal((await servers[0].server.fetchSockets()).length, 1);
});

process.exit(failures);
