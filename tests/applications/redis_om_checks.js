// Redis OM for Node, over hashes and JSON documents. Its queries use dialect 1.

import assert from 'node:assert/strict';
import { Repository, Schema } from 'redis-om';
import { connectAs } from './checking.js';

const FIELDS = {
  title: { type: 'text' },
  origin: { type: 'string' },
  labels: { type: 'string[]' },
  price: { type: 'number', sortable: true },
  stocked: { type: 'boolean' },
  added: { type: 'date' },
  shop: { type: 'point' },
};
const OSLO = { longitude: 10.75, latitude: 59.91 };
const DRINKS = {
  a: { title: 'Green tea', origin: 'Sri Lanka', labels: ['hot', 'low-sugar'], price: 3, stocked: true, shop: OSLO },
  b: { title: 'Tea, iced and green', origin: 'Japan', labels: ['cold'], price: 4.5, stocked: false },
  c: { title: 'Roasted coffee', origin: "Côte d'Ivoire", labels: ['hot'], price: 6, added: new Date('2020-06-01') },
};
const SEARCHES = [
  ['ab', (search) => search.where('title').match('green tea')],
  ['c', (search) => search.where('title').not.match('green tea')],
  ['ab', (search) => search.where('title').match('*ree*')],
  ['c', (search) => search.where('title').match('roasting')],
  ['a', (search) => search.where('title').matchExact('green tea')],
  ['c', (search) => search.where('title').match('toffee', { fuzzyMatching: true })],
  ['c', (search) => search.where('origin').equals("Côte d'Ivoire")],
  ['ab', (search) => search.where('labels').containOneOf('low-sugar', 'cold')],
  ['b', (search) => search.where('price').gt(3).and('title').match('tea')],
  ['ac', (search) => search.where('stocked').true().or('added').after('2020-01-01')],
  ['a', (search) => search.where('shop').inRadius((circle) => circle.origin(OSLO).radius(5).kilometers)],
];

const client = await connectAs('redis-om');
for (const dataStructure of ['HASH', 'JSON']) {
  const drinks = new Repository(new Schema(`drink-${dataStructure}`, FIELDS, { dataStructure }), client);
  await drinks.createIndex();
  for (const [id, drink] of Object.entries(DRINKS)) await drinks.save(id, drink);
  for (const [expected, narrow] of SEARCHES) {
    const ids = await narrow(drinks.search()).sortAscending('price').allIds();
    assert.equal(ids.join(''), expected, `${dataStructure} ${narrow}`);
  }
  assert.deepEqual(Object.fromEntries(Object.entries(await drinks.search().min('price'))), DRINKS.a);
  await drinks.remove('a');
  assert.equal(await drinks.search().count(), 2);
  await drinks.dropIndex();
}
await client.quit();
console.log(`${2 * SEARCHES.length} searches`);
