// `checks.mjs NAME URL` uses one Node.js library with its defaults; without arguments it lists the names.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout } from 'node:timers/promises';

const [name, url] = process.argv.slice(2);
const load = async (library) => (await import(library)).default;
const ioredis = async () => new (await load('ioredis'))(url);
const nodeRedis = async () => (await import('redis')).createClient({ url }).connect();
const atOnce = (count, action) => Promise.all(Array.from({ length: count }, action));

// Yields a new key until the input is closed.
function* rounds() {
  process.stdin.resume();
  while (!process.stdin.readableEnded) {
    const began = Date.now() / 1000;
    yield randomUUID();
    console.log(String(began));
  }
}

async function expires(putForMillis, get) {
  const began = performance.now();
  await putForMillis(1000);
  while (await get()) {
    assert(performance.now() < began + 10_000, 'it does not expire');
    await setTimeout(50);
  }
  assert(performance.now() >= began + 1000, 'it is gone early');
}

// Counts by reading and writing, which loses counts unless the lock works.
async function excludes(client, withLock) {
  for (const key of rounds()) {
    await atOnce(3, () => withLock(`lock-${key}`, async () => client.set(key, Number(await client.get(key)) + 1)));
    assert.deepEqual([await client.get(key), await client.keys(`*lock-${key}`)], ['3', []]);
  }
}

// Returns the address of a web server with this middleware.
async function serve(middleware, page) {
  const app = (await load('express'))().use(middleware, (request, response) => response.json(page(request)));
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

async function redlock(library) {
  const client = await ioredis();
  const locks = new (await load(library))([client]);
  await excludes(client, async (key, action) => {
    const lock = await locks.acquire([key], 10_000);
    await action();
    await locks.release(await lock.extend(20_000));
  });
  await expires((millis) => locks.acquire(['short'], millis), () => client.exists('short'));
}

const checks = {
  'redlock-4': () => redlock('redlock'),
  'redlock-5': () => redlock('redlock5'),

  async 'redis-semaphore-mutex'() {
    const [{ Mutex }, client] = [await import('redis-semaphore'), await ioredis()];
    await excludes(client, async (key, action) => {
      const mutex = new Mutex(client, key);
      await mutex.acquire();
      await action();
      await mutex.release();
    });
  },

  async 'connect-redis'() {
    const store = new (await import('connect-redis')).RedisStore({ client: await nodeRedis() });
    const sessions = (await load('express-session'))({ store, secret: 'test', resave: false, saveUninitialized: false });
    const site = await serve(sessions, ({ session }) => (session.visits = (session.visits ?? 0) + 1));
    for (const _ of rounds()) {
      const first = await fetch(site);
      assert.equal(await first.json(), 1);
      const headers = { cookie: first.headers.get('set-cookie').split(';')[0] };
      assert.equal(await (await fetch(site, { headers })).json(), 2);
      assert.equal(await store.length(), 1);
      await store.clear();
    }
    await expires((millis) => store.set('short', { cookie: { expires: new Date(Date.now() + millis) } }), () => store.get('short'));
  },

  async 'rate-limiter-flexible'() {
    const [{ RateLimiterRedis }, storeClient] = [await import('rate-limiter-flexible'), await ioredis()];
    const limiter = new RateLimiterRedis({ storeClient, points: 3, duration: 60 });
    for (const user of rounds()) {
      const results = await atOnce(5, () => limiter.consume(user).then(() => 'ok', (refusal) => refusal.consumedPoints));
      assert.deepEqual(results, ['ok', 'ok', 'ok', 4, 5]);
      assert((await limiter.get(user)).msBeforeNext > 0);
    }
    await expires((millis) => limiter.block('short', millis / 1000), () => limiter.get('short'));
  },

  async 'rate-limit-redis'() {
    const client = await nodeRedis();
    const store = new (await import('rate-limit-redis')).RedisStore({ sendCommand: (...words) => client.sendCommand(words) });
    const site = await serve((await import('express-rate-limit')).rateLimit({ store, limit: 3, keyGenerator: ({ path }) => path }), () => 1);
    for (const user of rounds()) {
      const statuses = await atOnce(5, async () => (await fetch(`${site}/${user}`)).status);
      assert.deepEqual(statuses.sort(), [200, 200, 200, 429, 429]);
    }
  },

  async 'cache-manager'() {
    const cache = (await import('cache-manager')).createCache({ stores: [(await import('@keyv/redis')).createKeyv(url)] });
    const draw = (key) => cache.wrap(key, () => randomUUID(), 60_000);
    for (const key of rounds()) {
      assert.equal(await draw(key), await draw(key));
      await cache.mset([{ key: 'a', value: key }, { key: 'b', value: 2 }]);
      assert.deepEqual(await cache.mget(['a', 'b']), [key, 2]);
      await cache.clear();
      assert.equal(await cache.get(key), undefined);
    }
    const client = await ioredis();
    await expires((millis) => cache.set('short', 1, millis), () => client.exists('short'));
  },

  // Two servers share their clients, by publish and subscribe.
  async 'socket-io'() {
    const { Server } = await import('socket.io');
    const { createAdapter } = await import('@socket.io/redis-adapter');
    const { io } = await import('socket.io-client');
    const [first, second] = await atOnce(2, async () => {
      const http = createServer().listen(0, '127.0.0.1');
      await once(http, 'listening');
      const server = new Server(http, { adapter: createAdapter(await nodeRedis(), await nodeRedis()) });
      const browser = io(`http://127.0.0.1:${http.address().port}`);
      await once(server.of('/'), 'connection');
      return { server, browser };
    });
    for (const key of rounds()) {
      const heard = new Promise((resolve) => second.browser.once('news', resolve));
      first.server.emit('news', key);
      assert.equal(await heard, key);
      assert.equal((await first.server.fetchSockets()).length, 2);
    }
  },
};

if (name) {
  await checks[name]();
  process.exit(0);
}
console.log(Object.keys(checks).join(' '));
