// Runs one BullMQ job for whole_site.py, which looks for a warning about the eviction policy in the output.

import { Queue, Worker } from 'bullmq';
import { address, until } from './checking.js';

const queue = new Queue('whole-site', { connection: address });
const worker = new Worker('whole-site', async () => 'done', { connection: address });
const job = await queue.add('job', {});
await until(() => job.isCompleted(), 'the job has run');
await worker.close();
await queue.close();
