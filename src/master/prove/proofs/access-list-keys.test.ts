import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchAccessListKeys } from './access-list-keys.ts'

const WHO: Hex = `0x${'11'.repeat(20)}`
const slot = (n: number): Hex => `0x${n.toString(16).padStart(64, '0')}`
const KEYS = new KeySet()
KEYS.add(WHO, [slot(7), slot(0)])

/** An access list with one account, whose slot 7 was written and slot 0 was read. */
const RLP = encodeRlp([
  [
    fromHex(WHO),
    [[Uint8Array.of(7), [[Uint8Array.of(1), Uint8Array.of(9)]]]],
    [new Uint8Array()],
    [],
    [],
    [],
  ],
])
const JSON_LIST = [
  {
    address: WHO,
    storageChanges: [{ key: slot(7), changes: [{ index: '0x1', value: slot(9) }] }],
    storageReads: [slot(0)],
  },
]

const header = (list: Uint8Array | undefined): Header =>
  ({ hash: slot(1), ...(list && { blockAccessListHash: keccak256(list) }) }) as unknown as Header

function keysFrom(responses: Record<string, unknown>, of: Header = header(RLP)) {
  const request = async (method: string): Promise<RpcOutcome> =>
    method in responses
      ? { result: responses[method] }
      : { error: { code: -32601, message: `the method ${method} does not exist` } }
  return fetchAccessListKeys({ client: { request } as unknown as ExecutionClient, engine: { request } }, of)
}

test("fetchAccessListKeys reads a block's keys through the eth, debug or Engine API method", async () => {
  const bodies = { engine_getPayloadBodiesByHashV2: [{ blockAccessList: toHex(RLP) }] }
  assert.deepEqual(await keysFrom({ eth_getBlockAccessList: JSON_LIST }), KEYS)
  assert.deepEqual(await keysFrom(bodies), KEYS)
  assert.equal(await keysFrom(bodies, header(undefined)), undefined, 'a block before Amsterdam has no list')
  assert.deepEqual(await keysFrom({ debug_getRawBlockAccessList: toHex(RLP) }), KEYS)
})

test('fetchAccessListKeys returns undefined for a missing or malformed list', async () => {
  assert.equal(await keysFrom({}), undefined)
  for (const eth_getBlockAccessList of [null, [{ address: '0x11' }], 'x'])
    assert.equal(await keysFrom({ eth_getBlockAccessList }), undefined)
  for (const engine_getPayloadBodiesByHashV2 of [[null], [{ blockAccessList: null }], []])
    assert.equal(await keysFrom({ engine_getPayloadBodiesByHashV2 }), undefined)
})

test('fetchAccessListKeys does without an unreachable Engine API, but not without the node', async () => {
  const refusing = { request: async () => ({ error: { code: -32601, message: 'no such method' } }) }
  const down = { request: () => Promise.reject(new Fault('net/unreachable', 'connection refused')) }
  const fetch = (client: object) =>
    fetchAccessListKeys({ client: client as ExecutionClient, engine: down }, header(RLP))
  assert.equal(await fetch(refusing), undefined)
  await assert.rejects(fetch(down), { code: 'net/unreachable' })
})
