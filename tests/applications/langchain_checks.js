// The vector stores of LangChain.js. Its node-redis 4 reads FT.INFO by position.

import assert from 'node:assert/strict';
import { FluentRedisVectorStore, Num, RedisVectorStore, Tag, Text } from '@langchain/redis';
import { connectAs } from './checking.js';

// A stand-in for an embedding model: texts are near each other if they share words.
const embed = (text) => ['green', 'black', 'tea', 'coffee'].map((word) => Number(text.includes(word)));
const embeddings = { embedQuery: async (text) => embed(text), embedDocuments: async (texts) => texts.map(embed) };
const DOCUMENTS = [
  { pageContent: 'green tea', metadata: { origin: 'Japan', price: 3, note: 'picked in spring' } },
  { pageContent: 'black tea', metadata: { origin: 'Sri Lanka', price: 4, note: 'strong and malty' } },
  { pageContent: 'black coffee', metadata: { origin: 'Timor-Leste', price: 6, note: 'very strong brew' } },
];
const FILTERS = [
  [Tag('origin').eq('Timor-Leste'), ['black coffee']],
  [Tag('origin').ne('Sri Lanka'), ['green tea', 'black coffee']],
  [Num('price').lt(6).and(Text('note').match('strong')), ['black tea']],
  [Text('note').match('it is'), ['green tea', 'black tea']],
];

async function nearest(store, filter) {
  return (await store.similaritySearch('green tea', 2, filter)).map((document) => document.pageContent);
}

const redisClient = await connectAs('@langchain/redis');

const plain = new RedisVectorStore(embeddings, { redisClient, indexName: 'js-plain' });
// The store numbers new keys by FT.INFO's count, so a wrong count would overwrite a document.
for (const document of DOCUMENTS) await plain.addDocuments([document]);
assert.deepEqual(await nearest(plain), ['green tea', 'black tea']);
assert.deepEqual(await nearest(plain, ['strong']), ['black coffee']);
await plain.delete({ deleteAll: true });
assert.equal(await plain.checkIndexExists(), false);

const customSchema = [
  { name: 'origin', type: 'tag' },
  { name: 'price', type: 'numeric' },
  { name: 'note', type: 'text' },
];
const fluent = new FluentRedisVectorStore(embeddings, { redisClient, indexName: 'js-fluent', customSchema });
await fluent.addDocuments(DOCUMENTS);
for (const [filter, expected] of FILTERS) assert.deepEqual(await nearest(fluent, filter), expected, `${filter}`);
assert.deepEqual((await fluent.similaritySearch('coffee', 1))[0].metadata, DOCUMENTS[2].metadata);

await redisClient.quit();
console.log(`2 stores, ${FILTERS.length} filters`);
