// The loads of BullMQ and Keyv for `spread`. They share a database, and end when the input is closed.

import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import KeyvRedis from '@keyv/redis';
import { Queue, Worker } from 'bullmq';
import Keyv from 'keyv';
import { address as connection, until } from './checking.js';

const PAUSE_MS = 50;
// Jobs that were added and have not run. Beyond this the sender waits.
const BACKLOG_MAX = 10;

function fail(error) {
  console.error(error);
  process.exit(1);
}

/** Returns the number of rounds. */
async function repeat(round) {
  let number = 0;
  for (process.stdin.resume(); !process.stdin.readableEnded; number += 1) {
    await round(number);
    await sleep(PAUSE_MS);
  }
  return number;
}

async function bullmq() {
  const runs = [];
  async function record({ data }) {
    runs.push(data.number);
    appendFileSync('bullmq.runs', `${data.number}\n`);
  }
  const queue = new Queue('spread', { connection }).on('error', fail);
  const worker = new Worker('spread', record, { connection, concurrency: 4 }).on('error', fail);
  const sent = await repeat(async (number) => {
    await until(() => number - runs.length < BACKLOG_MAX, 'the worker runs jobs');
    await queue.add('record', { number }, { delay: number % 2 ? 20 : 0, removeOnComplete: 100 });
  });
  await until(() => runs.length >= sent, 'every job has run; a lost job is a VIOLATION');
  await worker.close();
  assert.equal(await queue.getJobCountByTypes('waiting', 'delayed', 'active', 'failed'), 0);
  await queue.close();
  runs.sort((left, right) => left - right);
  assert.deepEqual(runs, [...Array(sent).keys()], `VIOLATION: ${sent} were sent, and these arrived: ${runs}`);
  return `${sent} sent, each arrived once`;
}

async function keyv() {
  const cache = new Keyv(new KeyvRedis(`redis://${connection.host}:${connection.port}`));
  cache.on('error', fail);
  const rounds = await repeat(async (number) => {
    const keys = Array.from({ length: 32 }, (_, index) => `user:${number}:${index}`);
    const held = async () => (await cache.getMany(keys)).filter(Boolean);
    await cache.setMany(keys.map((key) => ({ key, value: key, ttl: 3_600_000 })));
    assert.deepEqual(await held(), keys);
    assert.ok(await cache.deleteMany(keys.slice(0, 16)));
    assert.deepEqual(await held(), keys.slice(16));
    await cache.clear();
    assert.deepEqual(await held(), []);
    appendFileSync('keyv.runs', `${number}\n`);
  });
  await cache.disconnect();
  return `${rounds} rounds`;
}

console.log(await { bullmq, keyv }[process.env.APPLICATION]());
