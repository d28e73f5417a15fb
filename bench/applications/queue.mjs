// A list as a queue: producers LPUSH one job at a time, and workers wait in BRPOP. Each has an ioredis connection.
// A request is one job, and its latency lasts from the LPUSH until a worker has the job.

import assert from 'node:assert/strict';
import { connect } from './connections.mjs';

// With fewer producers than workers, the list is mostly empty and BRPOP has to block.
const PRODUCERS = 10;
const WORKERS = 20;
const STOP = 'stop';

export async function queue(run) {
  const key = `${run.prefix}:queue`;
  const clients = await Promise.all(Array.from({ length: PRODUCERS + WORKERS }, () => connect(run)));
  const [producers, workers] = [clients.slice(0, PRODUCERS), clients.slice(PRODUCERS)];
  // When each job that no worker has yet was pushed.
  const pending = new Map();
  let jobs = 0;

  async function produce(client, isOver) {
    do {
      jobs += 1;
      const job = String(jobs).padEnd(64, 'x');
      pending.set(job, performance.now());
      await client.lpush(key, job);
    } while (!isOver());
  }

  async function work(client, record) {
    for (;;) {
      const [, job] = await client.brpop(key, 0);
      if (job === STOP) return;
      assert(pending.has(job), 'a job came twice, or was never pushed');
      record(performance.now() - pending.get(job));
      pending.delete(job);
    }
  }

  return {
    async measure(isOver, record) {
      const working = Promise.all(workers.map((client) => work(client, record)));
      await Promise.all(producers.map((client) => produce(client, isOver)));
      await Promise.all([working, producers[0].lpush(key, new Array(WORKERS).fill(STOP))]);
    },
    async check() {
      assert.equal(pending.size, 0, 'jobs were lost');
      assert.equal(await producers[0].llen(key), 0, 'the list is not empty');
      for (const client of clients) client.disconnect();
    },
  };
}
