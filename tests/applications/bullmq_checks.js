// BullMQ's queues, workers, flows, schedulers and events, over one connection or over ioredis's cluster client.

import assert from 'node:assert/strict';
import { FlowProducer, Queue, QueueEvents, UnrecoverableError, Worker } from 'bullmq';
import { Cluster } from 'ioredis';
import { address, PATIENCE_MS, until } from './checking.js';

const isCluster = Boolean(process.env.SERVER_IS_CLUSTER);
const connection = isCluster ? new Cluster([address], { redisOptions: { maxRetriesPerRequest: null } }) : address;
const range = (count) => Array.from({ length: count }, (_, index) => index);

/** One check's queue. In a cluster, a hash tag as the prefix keeps its keys, and those of a flow, in one slot. */
class Bench {
  constructor(name) {
    this.name = name;
    this.options = isCluster ? { connection, prefix: `{${name}}` } : { connection };
    this.opened = [];
    this.errors = [];
    this.queue = this.open(new Queue(name, this.options));
    this.events = this.open(new QueueEvents(name, { ...this.options, lastEventId: '0' }));
  }

  open(part) {
    part.on('error', (error) => this.errors.push(error));
    this.opened.unshift(part);
    return part;
  }

  work(processor, options = {}, name = this.name) {
    return this.open(new Worker(name, processor, { ...this.options, ...options }));
  }

  result(job) {
    return job.waitUntilFinished(this.events, PATIENCE_MS);
  }

  async close() {
    for (const part of this.opened) await part.close();
  }
}

const checks = {
  async 'a result, progress and logs reach the producer'(bench) {
    const seen = [];
    for (const type of ['waiting', 'active', 'progress', 'completed']) bench.events.on(type, () => seen.push(type));
    bench.work(async (job) => {
      await job.updateProgress(50);
      await job.log('halfway');
      return { sum: job.data.left + job.data.right, text: job.data.text };
    });
    const job = await bench.queue.add('add', { left: 2, right: 0.5, text: 'é/"\n' });
    assert.deepEqual(await bench.result(job), { sum: 2.5, text: 'é/"\n' });
    await until(() => seen.includes('completed'), 'the last event arrives');
    assert.deepEqual(seen, ['waiting', 'active', 'progress', 'completed']);
    assert.deepEqual(await bench.queue.getJobLogs(job.id), { logs: ['halfway'], count: 1 });
  },

  async 'two workers run each job of a bulk once'(bench) {
    const runs = [];
    for (const _ of range(2))
      bench.work(async (job) => runs.push(job.data), { concurrency: 5, metrics: { maxDataPoints: 10 } });
    await bench.queue.addBulk(
      range(100).map((data) => ({ name: 'count', data: data + 1, opts: { removeOnComplete: 10 } })),
    );
    await until(async () => (await bench.queue.getMetrics('completed')).meta.count === 100, 'all jobs are completed');
    assert.deepEqual(
      runs.toSorted((left, right) => left - right),
      range(100).map((index) => index + 1),
    );
    assert.equal(await bench.queue.getCompletedCount(), 10);
  },

  async 'a job is retried with a backoff, and by hand after it has failed'(bench) {
    let tries = 0;
    bench.work(async () => {
      tries += 1;
      if (tries <= 3) throw new Error(`try ${tries}`);
      return tries;
    });
    const job = await bench.queue.add('flaky', {}, { attempts: 3, backoff: { type: 'exponential', delay: 50 } });
    await assert.rejects(bench.result(job), /try 3/);
    assert.equal((await bench.queue.getJob(job.id)).stacktrace.length, 3);
    await job.retry();
    await until(() => job.isCompleted(), 'the job is completed');
    assert.equal((await bench.queue.getJob(job.id)).returnvalue, 4);
  },

  async 'a delayed job waits, unless it is promoted'(bench) {
    bench.work(async () => Date.now());
    const [soon, late] = [
      await bench.queue.add('soon', {}, { delay: 300 }),
      await bench.queue.add('late', {}, { delay: 3_600_000 }),
    ];
    assert.ok((await bench.result(soon)) >= soon.timestamp + 300);
    assert.equal(await late.getState(), 'delayed');
    await late.promote();
    assert.ok((await bench.result(late)) < late.timestamp + 3_600_000);
  },

  async 'priorities and LIFO order a paused queue'(bench) {
    const order = [];
    await bench.queue.pause();
    bench.work(async (job) => order.push(job.name));
    const options = { e: { priority: 2_000_000 }, b: {}, c: { priority: 1 }, a: { lifo: true }, d: { priority: 1 } };
    for (const [name, option] of Object.entries(options)) await bench.queue.add(name, {}, option);
    assert.deepEqual([await bench.queue.isPaused(), order], [true, []]);
    await bench.queue.resume();
    await until(() => order.length === 5, 'all jobs have run');
    assert.equal(order.join(''), 'abcde');
  },

  async 'job ids and deduplication keep a second job out'(bench) {
    for (const data of [1, 2]) {
      await bench.queue.add('by id', data, { jobId: 'only' });
      await bench.queue.add('deduplicated', data, { deduplication: { id: 'once' } });
    }
    assert.deepEqual(
      (await bench.queue.getWaiting()).map((job) => job.data),
      [1, 1],
    );
  },

  async 'a scheduler repeats a job up to its limit'(bench) {
    bench.work(async (job) => job.data.word);
    await bench.queue.upsertJobScheduler('often', { every: 200, limit: 3 }, { data: { word: 'tick' } });
    await bench.queue.upsertJobScheduler('yearly', { pattern: '0 0 1 1 *', startDate: Date.now() + 86_400_000 });
    await until(async () => (await bench.queue.getCompletedCount()) === 3, 'the job has run three times');
    assert.deepEqual(
      (await bench.queue.getCompleted()).map((job) => job.returnvalue),
      ['tick', 'tick', 'tick'],
    );
    assert.equal((await bench.queue.getJobScheduler('yearly')).pattern, '0 0 1 1 *');
    assert.ok(await bench.queue.removeJobScheduler('yearly'));
    assert.equal(await bench.queue.getDelayedCount(), 0);
  },

  async 'a flow over two queues passes results and failures to the parent'(bench) {
    const [flows, parts] = [bench.open(new FlowProducer(bench.options)), `${bench.name}-parts`];
    const sum = async (job) => {
      if (job.data < 0) throw new UnrecoverableError('negative');
      return Object.values(await job.getChildrenValues()).reduce((left, right) => left + right, job.data);
    };
    bench.work(sum);
    bench.work(sum, {}, parts);
    const part = (data, children) => ({
      name: 'part',
      queueName: parts,
      data,
      children,
      opts: { failParentOnFailure: true },
    });
    const whole = (children) => flows.add({ name: 'whole', queueName: bench.name, data: 1, children });
    assert.equal(await bench.result((await whole([part(2, [part(4), part(8)]), part(16)])).job), 31);
    await assert.rejects(bench.result((await whole([part(-1)])).job), /child .* failed/);
  },

  async 'a rate limit holds jobs back until it is lifted'(bench) {
    await bench.queue.addBulk(range(5).map(() => ({ name: 'limited', data: {} })));
    const limited = bench.work(async () => {}, { limiter: { max: 2, duration: 3_600_000 } });
    await until(async () => (await bench.queue.getCompletedCount()) === 2, 'two jobs have run');
    assert.ok((await bench.queue.getRateLimitTtl(2)) > 0);
    assert.equal(await bench.queue.getWaitingCount(), 3);
    await limited.close();
    await bench.queue.removeRateLimitKey();
    bench.work(async () => {});
    await until(async () => (await bench.queue.getCompletedCount()) === 5, 'the other jobs have run');
  },

  async 'the job of a worker that has gone is run by another'(bench) {
    const job = await bench.queue.add('abandoned', {});
    const gone = bench.work(null, { lockDuration: 200, skipStalledCheck: true });
    assert.equal((await gone.getNextJob('token')).id, job.id);
    await gone.close(true);
    bench.work(async (again) => again.stalledCounter, { stalledInterval: 200 });
    assert.equal(await bench.result(job), 1);
  },

  async 'a queue lists its workers'(bench) {
    bench.work(async () => {}, { name: 'listed' });
    await until(
      async () => (await bench.queue.getWorkers()).some((worker) => worker.rawname.endsWith('listed')),
      'it is listed',
    );
  },

  async 'a queue is cleaned, drained and obliterated'(bench) {
    const jobs = await bench.queue.addBulk(
      range(30).map((index) => ({
        name: 'idle',
        data: {},
        opts: { delay: index < 10 ? 3_600_000 : 0, timestamp: Date.now() - 1000 },
      })),
    );
    await jobs[29].remove();
    assert.deepEqual(await bench.queue.getJobCounts('waiting', 'delayed'), { waiting: 19, delayed: 10 });
    assert.equal((await bench.queue.clean(0, 5, 'wait')).length, 5);
    await bench.queue.drain();
    assert.deepEqual(await bench.queue.getJobCounts('waiting', 'delayed'), { waiting: 0, delayed: 10 });
    await bench.queue.obliterate();
    assert.equal(await bench.queue.getJob(jobs[0].id), undefined);
  },
};

for (const [index, [title, check]] of Object.entries(checks).entries()) {
  console.error(title);
  const bench = new Bench(`queue-${index}`);
  await check(bench);
  assert.deepEqual(bench.errors, []);
  await bench.close();
}
if (isCluster) await connection.quit();
console.log(`${Object.keys(checks).length} checks`);
