import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { refOf } from '#chain/block/frame.ts'
import { encodeRlp } from '#chain/codec/rlp.ts'
import { EMPTY_TRIE_ROOT } from '#chain/trie/trie-root.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { fromHex } from '#lib/bytes.ts'
import { headerJson } from '#rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { Healer, type HealerDeps } from './healer.ts'

test('a step only probes the node’s trie while the store is ahead of the feed', async () => {
  const children = Array.from({ length: 16 }, (_, i) => keccak256(Uint8Array.of(i)))
  const branch = encodeRlp([...children, new Uint8Array()])
  const builder = createChainBuilder({})
  const headers = [builder.genesis.header, builder.next({ stateRoot: keccak256(branch) }).block.header]
  const head = refOf(builder.genesis.header)
  const call = async (_: string, [tag]: string[]) =>
    headerJson(headers[tag === 'latest' ? 1 : Number(tag)] ?? assert.fail())
  for (const storeHead of [0, 1]) {
    const requested: number[] = []
    const clock = createVirtualClock()
    const request = async (_pivot: unknown, _what: string, [, paths]: [unknown, unknown[]]) => {
      requested.push(paths.length)
      return [[branch]] // the node has only the root
    }
    const deps = {
      clock,
      client: {
        call,
        request: async (method: string, params: string[]) => ({ result: await call(method, params) }),
      },
      chain: { peer: { request } },
      executor: { request: async () => ({ root: fromHex(EMPTY_TRIE_ROOT), head: storeHead, nodes: [] }) },
      readBack: {
        heads: () => ({ head, floor: head }),
        canonical: () => [head],
        trust: () => ({ revision: () => 0, healingTo: () => 0, levelOf() {} }),
      },
    }
    const step = new Healer(deps as unknown as HealerDeps).step(new AbortController().signal)
    await Promise.all([assert.rejects(step, { code: 'master/changes-incomplete' }), clock.advance(1_000)])
    assert.deepEqual(requested, [1, storeHead === 0 ? 16 : 1])
  }
})
