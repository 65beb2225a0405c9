import assert from 'node:assert/strict'
import test from 'node:test'
import { entrySchema, parseGossip } from '#cluster/gossip/codec/facts.ts'
import { Table } from './table.ts'

test('Table.forget releases the bytes of the member', () => {
  const table = new Table()
  const facts = { record: { version: 1, value: { name: 'r1', role: 'replica' } } }
  table.merge(parseGossip(entrySchema, { owner: '10.0.0.1:1', incarnation: 1, upMs: 1, facts }), 1)
  assert.notEqual(table.bytes, 0)
  table.forget('10.0.0.1:1')
  assert.equal(table.bytes, 0)
})
