// `bullmq.cjs HOST:PORT JOBS` sends jobs through BullMQ, and prints how many were completed in a second.
// 50 jobs are added at a time, and one worker runs 50 at a time.

const { Queue, Worker } = require('bullmq');

const AT_A_TIME = 50;

async function main() {
  const [host, port] = process.argv[2].split(':');
  const connection = { host, port: Number(port) };
  const jobs = Number(process.argv[3]);

  const queue = new Queue('rate', { connection, defaultJobOptions: { removeOnComplete: true } });
  const worker = new Worker('rate', async () => {}, { connection, concurrency: AT_A_TIME });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

  let completed = 0;
  const allCompleted = new Promise((resolve, reject) => {
    worker.on('completed', () => ++completed === jobs && resolve()).on('error', reject);
  });
  let added = 0;
  const add = async () => {
    while (added < jobs) await queue.add('note', { number: added++ });
  };

  const began = performance.now();
  await Promise.all([allCompleted, ...Array.from({ length: AT_A_TIME }, add)]);
  console.log((1000 * jobs) / (performance.now() - began));
  await Promise.all([worker.close(), queue.close()]);
}

main();
