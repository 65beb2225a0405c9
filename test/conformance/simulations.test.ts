/**
 * Replays recorded `eth_simulateV1` calls of geth (`geth-streams/simulations`). Unlike in
 * execution-apis, error messages must match too.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { fromHex, utf8 } from '#base/lib/bytes.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { readScenario } from '#test/conformance/runner/streams/scenario.ts'
import { createExecutedChain } from './executed-chain.ts'

const STREAMS = testData('geth-streams')

interface Step {
  /** RLP of a block. */
  readonly import?: string
  readonly send?: { readonly method: string; readonly params: unknown }
  readonly got?: readonly (readonly [connection: string, message: unknown])[]
}

test('recorded simulations return the same responses as geth', needs('geth-streams'), async (t) => {
  const genesis = readFileSync(join(STREAMS, 'genesis.json'), 'utf8')
  const folder = join(STREAMS, 'simulations')
  for (const file of readdirSync(folder)) {
    const { steps } = readScenario(join(folder, file)) as { readonly steps: readonly Step[] }
    const blocks = steps.flatMap(({ import: block }) => (block ? [decodeRlp(fromHex(block))] : []))
    const chain = createExecutedChain(genesis)
    for (const block of blocks) chain.add(block, false)
    const { handle } = chain.rpcHandler()
    for (const { send, got = [] } of steps) {
      if (send === undefined) continue
      await t.test(`${file}: ${JSON.stringify(send.params).slice(0, 200)}`, async () => {
        const responded = await handle(utf8(JSON.stringify(send)), { signal: new AbortController().signal })
        assert.ok('items' in responded)
        const [item] = responded.items
        const isUnknownBlock = item?.kind === 'forward' && item.reason === 'unknown_block'
        const json = isUnknownBlock ? item.otherwise : item?.kind === 'responded' && item.json
        assert.deepEqual(JSON.parse(json || assert.fail(JSON.stringify(item))), got[0]?.[1])
      })
    }
  }
})
