// BullMQ jobs in every state: `bullmq_states.mjs fill|count|finish HOST:PORT`.

import { setTimeout as sleep } from 'node:timers/promises';

import { FlowProducer, Queue, Worker } from 'bullmq';

const [action, address] = process.argv.slice(2);
const [host, port] = address.split(':');
const connection = { host, port: Number(port) };
const queue = new Queue('states', { connection });
const paused = new Queue('paused', { connection });
const EACH = 20;

const addMany = (to, name, opts) => to.addBulk(Array.from({ length: EACH }, () => ({ name, data: {}, opts })));
const until = async (isDone) => {
  while (!(await isDone())) await sleep(50);
};

if (action === 'fill') {
  // This worker completes some jobs, fails some, and still holds some when the process ends.
  const work = ({ name }) => {
    if (name === 'failed') throw new Error('on purpose');
    return name === 'active' ? new Promise(() => {}) : 'before';
  };
  const worker = new Worker('states', work, { connection, concurrency: EACH, lockDuration: 3000, stalledInterval: 1000 });
  for (const name of ['completed', 'failed', 'active']) {
    await addMany(queue, name);
    await until(async () => (await queue.getJobCountByTypes(name)) === EACH);
  }
  await worker.pause(true);

  await addMany(queue, 'waiting');
  await addMany(queue, 'prioritized', { priority: 5 });
  await addMany(queue, 'delayed', { delay: 8000 });
  const child = { name: 'child', queueName: 'states' };
  await new FlowProducer({ connection }).add({ name: 'parent', queueName: 'states', children: [child, child] });
  await paused.pause();
  await addMany(paused, 'paused');
}

if (action === 'finish') {
  for (const job of await queue.getFailed()) await job.retry();
  await paused.resume();
  for (const { name } of [queue, paused]) {
    new Worker(name, async () => 'after', { connection, concurrency: 10, stalledInterval: 1000 }).on('error', console.error);
  }
  const open = ['active', 'waiting', 'prioritized', 'delayed', 'waiting-children', 'paused'];
  await until(async () => (await queue.getJobCountByTypes(...open)) + (await paused.getJobCountByTypes(...open)) === 0);
}

console.log(JSON.stringify({ states: await queue.getJobCounts(), paused: await paused.getJobCounts() }));
process.exit(0);
