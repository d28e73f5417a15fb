// The load of `bench/compare.sh bullmq`: adds jobs in bulks, and may also run them. It prints the jobs per second.
//
// Usage: node bullmq_load.js PORT add|run BULK_SIZE SECONDS

import { Queue, Worker } from 'bullmq';

const CONCURRENCY = 50;

const [port, mode, bulkSize, seconds] = process.argv.slice(2);
const options = { connection: { host: '127.0.0.1', port: Number(port) } };
const bulk = Array.from({ length: Number(bulkSize) }, (_, index) => ({
  name: 'mail',
  data: { to: `user${index}@example.com`, subject: 'x'.repeat(64) },
  opts: { removeOnComplete: true },
}));

const queue = new Queue('load', options);
const worker = mode === 'run' ? new Worker('load', async () => 1, { ...options, concurrency: CONCURRENCY }) : null;
await Promise.all([queue.waitUntilReady(), worker?.waitUntilReady()]);

/** Resolves when the worker has completed one more bulk. */
function completion() {
  let missing = bulk.length;
  return new Promise((resolve) => {
    worker.removeAllListeners('completed').on('completed', () => {
      missing -= 1;
      if (missing === 0) resolve();
    });
  });
}

const began = performance.now();
let jobs = 0;
while (performance.now() - began < 1000 * Number(seconds)) {
  await Promise.all([worker && completion(), queue.addBulk(bulk)]);
  jobs += bulk.length;
}
console.log(JSON.stringify({ requests: jobs, rps: (1000 * jobs) / (performance.now() - began) }));
await worker?.close();
await queue.close();
