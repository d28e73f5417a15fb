// BullMQ adds jobs in bulks, and may also run them. A request is one job. Its latency lasts from the start of its bulk
// until the bulk is added, or until the job is completed.

import assert from 'node:assert/strict';
import { openLoad } from '../../tests/applications/bullmq_load.js';
import { failOnError } from './connections.mjs';

const BULK_SIZE = 2000;

export const addJobs = (run) => prepare(run, 'add');
export const runJobs = (run) => prepare(run, 'run');

async function prepare({ host, port, prefix }, mode) {
  const load = await openLoad({ connection: { host, port }, name: prefix, mode, bulkSize: BULK_SIZE });
  const { queue, worker } = load;
  failOnError(queue);
  if (worker) failOnError(worker);
  const completed = new Set();
  let added = 0;

  return {
    async measure(isOver, record) {
      let began;
      worker?.on('completed', (job) => {
        completed.add(job.id);
        record(performance.now() - began);
      });
      do {
        began = performance.now();
        await load.step();
        added += BULK_SIZE;
        const latencyMs = performance.now() - began;
        if (!worker) for (let job = 0; job < BULK_SIZE; job += 1) record(latencyMs);
      } while (!isOver());
    },
    async check() {
      assert.equal(completed.size, worker ? added : 0, 'not every job was completed once');
      assert.equal(await queue.getJobCountByTypes('waiting'), worker ? 0 : added, 'wrong number of waiting jobs');
      assert.equal(await queue.getJobCountByTypes('active', 'failed'), 0, 'jobs are stuck or have failed');
      await load.close();
    },
  };
}
