// The clients of resize.py: `bullmq_resize.mjs ADDRESS TAG...`.
//
// For each tag, a producer at ADDRESS numbers BullMQ jobs, the elements of a list, and the messages of a channel. Each line of the
// input is a command, and gets one line in reply: `connect ADDRESS`, `disconnect ADDRESS`, `catch-up` or `finish`.

import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import { Queue, QueueEvents, Worker } from 'bullmq';
import Redis from 'ioredis';

const PATIENCE_MS = 60_000;
const PAUSE_MS = 20;

let failures = 0;
function fail(what) {
  failures += 1;
  console.error(`${new Date().toISOString()} ${what}`);
}

/** The options of a connection. A reconnection would hide that a node has hung up, so it counts as a failure. */
function at(address) {
  const [host, port] = address.split(':');
  const retryStrategy = () => (fail(`${address} has closed a connection`), 100);
  return { host, port: Number(port), maxRetriesPerRequest: null, retryStrategy };
}

/** Numbers that must each arrive once, from `next` on. */
class Arrivals {
  constructor(name, next = 0) {
    Object.assign(this, { name, next, seen: new Set() });
  }

  note(number) {
    if (this.seen.has(number)) fail(`TWICE: ${number} at ${this.name}`);
    this.seen.add(number);
  }

  async waitFor(count) {
    const deadline = Date.now() + PATIENCE_MS;
    while (this.next < count) {
      if (this.seen.has(this.next)) this.next += 1;
      else if (Date.now() < deadline) await sleep(20);
      else fail(`LOST: ${this.next++} at ${this.name}`);
    }
  }
}

/** The queue, the list and the channel of one tag. */
class Producer {
  constructor(address, tag) {
    Object.assign(this, { tag, count: 0, stops: false });
    this.jobs = new Arrivals(`the workers of ${tag}`);
    this.elements = new Arrivals(`the blocked clients of ${tag}`);
    // A listener reads all events from the first on, so none may be trimmed.
    this.queue = new Queue(tag, { connection: at(address), streams: { events: { maxLen: 1e9 } } }).on('error', fail);
    this.redis = new Redis(at(address)).on('error', fail);
    this.done = this.produce();
  }

  async produce() {
    while (!this.stops) {
      const number = this.count;
      const sent = [
        this.queue.add('note', { number }, { jobId: `n${number}` }),
        this.redis.rpush(`${this.tag}:list`, number),
        this.redis.publish(`${this.tag}:news`, number),
      ];
      await Promise.all(sent.map((reply) => reply.catch((error) => fail(`the producer of ${this.tag}: ${error}`))));
      this.count += 1;
      await sleep(PAUSE_MS);
    }
  }
}

/** A worker, a listener for its events, a blocked client and a subscriber, for one producer at one node. */
class Consumer {
  async start(address, producer) {
    const { tag } = producer;
    const connection = at(address);
    const onError = (error) => fail(`${tag} at ${address}: ${error}`);
    Object.assign(this, { producer, stops: false });

    this.worker = new Worker(tag, async (job) => producer.jobs.note(job.data.number), { connection, concurrency: 5 });
    this.worker.on('error', onError).on('failed', (_, error) => onError(error)).on('stalled', (id) => onError(`${id} has stalled`));

    this.completions = new Arrivals(`the QueueEvents of ${tag} at ${address}`);
    this.events = new QueueEvents(tag, { connection, lastEventId: '0-0' }).on('error', onError);
    this.events.on('completed', ({ jobId }) => this.completions.note(Number(jobId.slice(1))));

    this.popper = new Redis(connection).on('error', onError);
    this.popping = this.pop(onError);

    let last;
    this.messages = new Arrivals(`the subscriber of ${tag} at ${address}`);
    this.subscriber = new Redis(connection).on('error', onError).on('message', (_, text) => {
      if (last !== undefined && Number(text) !== last + 1) onError(`GAP: message ${text} follows ${last}`);
      last = Number(text);
      this.messages.note(last);
    });
    await this.subscriber.subscribe(`${tag}:news`);
    // The message that is on its way may have been published before the subscription.
    this.messages.next = producer.count + 1;
    return this;
  }

  async pop(onError) {
    while (!this.stops) {
      const popped = await this.popper.blpop(`${this.producer.tag}:list`, 2).catch(onError);
      if (popped) this.producer.elements.note(Number(popped[1]));
    }
  }

  /** Waits until all that has been produced so far has arrived. */
  async catchUp() {
    const { count, jobs, elements } = this.producer;
    await Promise.all([jobs, elements, this.completions, this.messages].map((arrivals) => arrivals.waitFor(count)));
  }

  async stop() {
    await this.catchUp();
    this.stops = true;
    await Promise.all([this.worker.close(), this.events.close(), this.popping]);
    this.popper.disconnect();
    this.subscriber.disconnect();
  }
}

const [home, ...tags] = process.argv.slice(2);
const producers = tags.map((tag) => new Producer(home, tag));
const consumers = new Map();
const everyConsumer = () => [...consumers.values()].flat();

const commands = {
  async connect(address) {
    consumers.set(address, await Promise.all(producers.map((producer) => new Consumer().start(address, producer))));
  },
  async disconnect(address) {
    await Promise.all(consumers.get(address).map((consumer) => consumer.stop()));
    consumers.delete(address);
  },
  async 'catch-up'() {
    await Promise.all(everyConsumer().map((consumer) => consumer.catchUp()));
  },
  async finish() {
    producers.forEach((producer) => (producer.stops = true));
    await Promise.all(producers.map((producer) => producer.done));
    await Promise.all(everyConsumer().map((consumer) => consumer.stop()));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, address] = line.split(' ');
  await commands[command](address);
  const count = producers.reduce((sum, producer) => sum + producer.count, 0);
  console.log(`${count} jobs and as many elements and messages, ${failures} failures`);
  if (command === 'finish') break;
}
process.exit(failures === 0 ? 0 : 1);
