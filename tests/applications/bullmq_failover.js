// Adds 1,000 BullMQ jobs through a kill of the leader. Each job that was acknowledged must run.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';
import { address as connection, until } from './checking.js';

const JOBS = 1000;
// The kill is asked for after this many jobs, and the last jobs wait until it is done.
const [KILL_AFTER, KILLED_BEFORE] = [300, 900];
const PRODUCERS = 4;

const [acknowledged, runs] = [new Set(), []];
const killed = once(process.stdin, 'data');
const queue = new Queue('failover', { connection });
// A job whose reply to a worker was lost runs once its lock has expired. Both defaults are 30 seconds.
const options = { connection, concurrency: 4, lockDuration: 5000, stalledInterval: 1000 };
const workers = [1, 2].map(() => new Worker('failover', record, options));
for (const part of [queue, ...workers]) part.on('error', (error) => console.error(error.message));

async function record(job) {
  // So that the kill meets a backlog, and jobs that are running.
  await sleep(40);
  runs.push(job.data.number);
}

let next = 0;
async function produce() {
  while (next < JOBS) {
    const number = next++;
    if (number === KILL_AFTER) console.log('kill the leader');
    if (number >= KILLED_BEFORE) await killed;
    try {
      await queue.add('record', { number });
      acknowledged.add(number);
    } catch (error) {
      console.error(`job ${number} was not acknowledged: ${error.message}`);
    }
  }
}

await Promise.all(workers.map((worker) => worker.waitUntilReady()));
await Promise.all(Array.from({ length: PRODUCERS }, produce));
const isDrained = async () => (await queue.getJobCountByTypes('waiting', 'active')) === 0;
await until(isDrained, 'no job is left in the queue', () => new Set(runs).size);
await Promise.all([queue, ...workers].map((part) => part.close()));

const run = new Set(runs);
const lost = [...acknowledged].filter((number) => !run.has(number));
console.log(
  `${acknowledged.size} of ${JOBS} jobs acknowledged, ${runs.length - run.size} run again, ${lost.length} lost`,
);
assert.ok(acknowledged.size > KILLED_BEFORE, 'too few jobs were acknowledged for the check to mean much');
assert.deepEqual(lost, [], `VIOLATION: acknowledged jobs did not run: ${lost}`);
