import assert from 'node:assert/strict'
import test from 'node:test'
import { overwriteLine, renderLine } from './status-line.ts'

test('overwriteLine clips the line to one terminal row and returns the cursor to the first column', () => {
  assert.equal(overwriteLine('head 1000  r1 at head', 12), '\r\u001b[2Khead 1000  \r')
  assert.equal(overwriteLine('head 1', 80), '\r\u001b[2Khead 1\r')
})

test('renderLine says when state sync is stalled or has no source', () => {
  const line = (replica: object): string => {
    const replicas = [{ id: 'r1', lag: 0, ...replica }]
    return renderLine({
      head: { number: 9 },
      verified: null,
      requestsPerSecond: 0,
      replicas,
      masters: [],
    } as never)
  }
  assert.match(
    line({ conditions: ['state-sync/stalled'], syncProgress: [{ what: 'state', permille: 125 }] }),
    /r1 at head, state 12.5 %, state sync stalled {2}0 req\/s$/,
  )
  assert.match(
    line({ conditions: ['state-sync/no-source'] }),
    /r1 at head, state on demand .* --reth-datadir/,
  )
})

test('renderLine says when the node is unreachable', () => {
  const line = (client: string): string =>
    renderLine({
      head: { number: 9 },
      verified: 9,
      requestsPerSecond: 0,
      replicas: [{ id: 'r1', lag: 0, conditions: [] }],
      masters: [{ client }],
    } as never)
  assert.equal(line('connected'), 'head 9  verified 9  r1 at head  0 req/s')
  assert.equal(line('unreachable'), 'head 9  verified 9  node unreachable  r1 at head  0 req/s')
})
