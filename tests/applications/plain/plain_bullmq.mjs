// BullMQ, with only a URL: `plain_bullmq.mjs produce` or `plain_bullmq.mjs work`.

import { appendFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

import { Queue, Worker } from 'bullmq';

const connection = { url: process.env.URL };

if (process.argv[2] === 'work') {
  const note = async (job) => appendFileSync(process.env.DONE_FILE, `${job.data.number}\n`);
  new Worker('notes', note, { connection, concurrency: 50 }).on('error', console.error);
} else {
  const queue = new Queue('notes', { connection }).on('error', console.error);
  for await (const line of createInterface({ input: process.stdin })) {
    console.log(await queue.add('note', { number: Number(line) }).then(() => 'ok', String));
  }
}
