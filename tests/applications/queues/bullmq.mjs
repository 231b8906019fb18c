// BullMQ: `bullmq.mjs produce` or `bullmq.mjs work`.

import { appendFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

import { Queue, Worker } from 'bullmq';

const sentinels = process.env.NODES.split(',').map((node) => {
  const [host, port] = node.split(':');
  return { host, port: Number(port) };
});
// A gateway needs only its URL.
const url = process.env.URL;
const connection = url ? { url } : { sentinels, name: 'mymaster', sentinelCommandTimeout: 1000, socketTimeout: 15000 };
const stalls = url ? {} : { maxStalledCount: 10 };

if (process.argv[2] === 'work') {
  const note = async (job) => appendFileSync(process.env.DONE_FILE, `${job.data.number}\n`);
  const retention = process.env.REMOVES_COMPLETED_JOBS ? { removeOnComplete: { count: 1000 } } : {};
  new Worker('notes', note, { connection, concurrency: 50, ...stalls, ...retention }).on('error', console.error);
} else {
  const queue = new Queue('notes', { connection }).on('error', console.error);
  const payload = 'x'.repeat(process.env.PAYLOAD_BYTES ?? 0);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(await queue.add('note', { number: Number(line), payload }).then(() => 'ok', String));
  }
}
