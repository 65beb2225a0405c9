import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { bigintTo, toHex } from '#base/lib/bytes.ts'
import { CALLS_QUEUED_MAX } from '#master/client-limits.ts'
import type { ExecutionClient } from './client.ts'
import { fetchValues } from './fetch-values.ts'

const hexOf = (value: number, bytes: number) => toHex(bigintTo(BigInt(value), bytes))

test("the values of eight blocks fit the node's queue, with or without eth_getAccountInfo", async () => {
  const slots = new Set([hexOf(1, 32), hexOf(2, 32)])
  const keys = new Map(Array.from({ length: 300 }, (_, i) => [hexOf(i, 20), slots]))

  for (const info of [{ result: { balance: '0x01', nonce: '0x01', code: '0x01' } }, { error: {} }]) {
    const open = { now: 0, most: 0 }
    const respond = async (response: unknown) => {
      open.most = Math.max(open.most, ++open.now)
      await new Promise(setImmediate)
      open.now--
      return response
    }
    const client = { request: () => respond(info), call: () => respond('0x01') } as unknown as ExecutionClient

    const fetchBlock = (_: unknown, i: number) => fetchValues(client, keys, hexOf(i, 32) as BlockHash)
    const accounts = (await Promise.all(Array.from({ length: 8 }, fetchBlock))).flat()
    assert.equal(accounts.filter(({ balance, nonce }) => balance === 1n && nonce === 1n).length, 8 * 300)
    assert.ok(open.most <= CALLS_QUEUED_MAX, `${open.most} calls at once`)
  }
})
