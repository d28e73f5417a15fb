// Moves a busy BullMQ queue from Redis to Kvorum as docs/operate/migrating.md says. Each acknowledged job must run.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Queue, Worker } from 'bullmq';
import { address, until } from './checking.js';

const [kvorum, redisPort] = process.argv.slice(2);
const JOBS_PER_SIDE_MIN = 200;
const [acknowledged, runs] = [new Set(), []];
let next = 0;

async function record(job) {
  // So that the cut-over meets jobs that are running.
  await sleep(80);
  runs.push(job.data.number);
}

/** Starts producers and workers, and returns once they are in full swing. */
async function start(connection) {
  const queue = new Queue('migration', { connection });
  // A job that was running at the cut-over runs again once its lock has expired. Both defaults are 30 seconds.
  const options = { connection, concurrency: 4, lockDuration: 5000, stalledInterval: 1000 };
  const workers = [1, 2].map(() => new Worker('migration', record, options));
  for (const part of [queue, ...workers]) part.on('error', (error) => console.error(error.message));
  const application = { queue, workers, isProducing: true, refusal: '' };
  const produce = async () => {
    while (application.isProducing) {
      const number = next++;
      try {
        await queue.add('record', { number }, { delay: number % 5 === 0 ? 2000 : 0, priority: number % 3 });
        acknowledged.add(number);
      } catch (error) {
        application.refusal = error.message;
      }
      await sleep(20);
    }
  };
  const [producers, goal] = [[produce(), produce()], acknowledged.size + JOBS_PER_SIDE_MIN];
  application.stopProducers = () => {
    application.isProducing = false;
    return Promise.all(producers);
  };
  await until(() => acknowledged.size >= goal, 'jobs are acknowledged');
  return application;
}

const old = await start({ ...address, port: Number(redisPort) });
const words = ['migrate', `redis://127.0.0.1:${redisPort}`, '--node', `127.0.0.1:${address.port}`, '--yes'];
console.log((await promisify(execFile)(kvorum, words)).stdout);
await until(() => old.refusal.includes('READONLY'), 'Redis refuses jobs');
await old.stopProducers();
await Promise.all([old.queue.close(), ...old.workers.map((worker) => worker.close(true))]);
const moved = acknowledged.size - new Set(runs).size;

const { queue, workers, stopProducers } = await start(address);
await stopProducers();
const isDrained = async () => (await queue.getJobCountByTypes('waiting', 'prioritized', 'delayed', 'active')) === 0;
await until(isDrained, 'no job is left in the queue', () => new Set(runs).size);
const completed = await queue.getCompletedCount();
await Promise.all([queue, ...workers].map((part) => part.close()));

const run = new Set(runs);
const lost = [...acknowledged].filter((number) => !run.has(number));
console.log(`${acknowledged.size} jobs, ${moved} moved, ${runs.length - run.size} run again, ${lost.length} lost`);
assert.ok(moved > 0, 'no job was waiting at the cut-over');
assert.deepEqual(lost, [], `VIOLATION: acknowledged jobs did not run: ${lost}`);
assert.equal(completed, acknowledged.size);
