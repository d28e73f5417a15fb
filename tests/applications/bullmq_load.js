// The load of `bench/compare.sh bullmq`: adds jobs in bulks, and may also run them. It prints the jobs per second.
// bench/applications imports the same load.
//
// Usage: node bullmq_load.js PORT add|run BULK_SIZE SECONDS

import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { Queue, Worker } from 'bullmq';

const CONCURRENCY = 50;

/** `step` adds one bulk. In the mode 'run' it also waits until the worker has completed the bulk. */
export async function openLoad({ connection, name, mode, bulkSize }) {
  const bulk = Array.from({ length: bulkSize }, (_, index) => ({
    name: 'mail',
    data: { to: `user${index}@example.com`, subject: 'x'.repeat(64) },
    opts: { removeOnComplete: true },
  }));
  const queue = new Queue(name, { connection });
  const worker = mode === 'run' ? new Worker(name, async () => 1, { connection, concurrency: CONCURRENCY }) : null;
  await Promise.all([queue.waitUntilReady(), worker?.waitUntilReady()]);

  function completion() {
    let missing = bulk.length;
    return new Promise((resolve) => {
      worker.on('completed', function count() {
        missing -= 1;
        if (missing > 0) return;
        worker.off('completed', count);
        resolve();
      });
    });
  }

  async function close() {
    await worker?.close();
    await queue.close();
  }

  return { queue, worker, close, step: () => Promise.all([worker && completion(), queue.addBulk(bulk)]) };
}

if (realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  const [port, mode, bulkSize, seconds] = process.argv.slice(2);
  const connection = { host: '127.0.0.1', port: Number(port) };
  const load = await openLoad({ connection, name: 'load', mode, bulkSize: Number(bulkSize) });
  const began = performance.now();
  let jobs = 0;
  while (performance.now() - began < 1000 * Number(seconds)) {
    await load.step();
    jobs += Number(bulkSize);
  }
  console.log(JSON.stringify({ requests: jobs, rps: (1000 * jobs) / (performance.now() - began) }));
  await load.close();
}
