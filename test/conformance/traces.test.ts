/**
 * Compares our traces with those of geth: its own test vectors, and recorded responses of its
 * `debug_trace*` methods.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { fromHex, fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import type { TestHandler } from '#replica/testing/test-handler.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { addon, withNewInstances } from '#test/support/evm-builds.ts'
import { needs, testData, TRACER_VECTORS } from '#test/support/prerequisites.ts'
import { firstDifference } from '#test/conformance/runner/compare.ts'
import { readScenario } from '#test/conformance/runner/streams/scenario.ts'
import { runTraces, traceFiles } from '#test/conformance/runner/traces.ts'
import { createExecutedChain } from './executed-chain.ts'

const VECTORS = testData('geth-traces')
const STREAMS = testData('geth-streams')
const SCENARIOS = ['call-tracer', 'prestate-tracer', 'struct-logs', 'tracer-config', 'errors']

interface Step {
  readonly import?: string
  readonly head?: string
  readonly send?: { readonly method: string; readonly params: readonly unknown[] }
  readonly got?: readonly (readonly [connection: string, message: object])[]
}

test('the tracers pass geth’s test vectors', needs('geth-traces'), () => {
  const failures: string[] = []
  const files = traceFiles(VECTORS)
  const { passed } = runTraces({ dir: VECTORS, files }, (file, verdict) => {
    if (verdict.kind !== 'passed') failures.push(`${file}: ${verdict.reason}`)
  })
  assert.deepEqual(failures, [])
  assert.ok(passed >= 56)
})

test(
  'the tracers pass the vectors in geth’s module, in both builds of the EVM',
  needs('tracer-vectors'),
  () => {
    // The others are for JavaScript tracers.
    const files = traceFiles(TRACER_VECTORS).filter((file) => !file.includes('_legacy/'))
    assert.ok(files.some((file) => file.startsWith('erc7562_tracer')))
    for (const build of [undefined, addon])
      withNewInstances(build, () =>
        runTraces({ dir: TRACER_VECTORS, files }, (file, verdict) =>
          assert.deepEqual(verdict, { kind: 'passed' }, file),
        ),
      )
  },
)

for (const name of SCENARIOS)
  test(`debug_trace* matches geth: ${name}`, needs('geth-streams'), async (t) => {
    const { steps } = readScenario(join(STREAMS, 'traces', `trace-${name}.json`)) as {
      readonly steps: readonly Step[]
    }
    const mine = new Set(createMethods('').keys())
    const chain = createExecutedChain(readFileSync(join(STREAMS, 'genesis.json'), 'utf8'))
    let rpcHandler = chain.rpcHandler()
    for (const { import: block, head, send, got } of steps) {
      if (block !== undefined) chain.add(decodeRlp(fromHex(block)), false)
      if (head !== undefined) rpcHandler = chain.rpcHandler()
      const expected = got?.[0]?.[1]
      if (send === undefined || expected === undefined || !mine.has(send.method)) continue
      await t.test(`${send.method} ${JSON.stringify(send.params)}`.slice(0, 200), async () => {
        const response = await responseTo(rpcHandler, send)
        if (response === undefined) return
        assert.equal(firstDifference(expected, response, { words: 'count' }), undefined)
      })
    }
  })

/** Returns the replica's response, or undefined if the request would be forwarded to a node. */
async function responseTo({ handle }: TestHandler, request: object): Promise<unknown> {
  const got = await handle(utf8(JSON.stringify(request)), { signal: new AbortController().signal })
  assert.ok('items' in got)
  const [item] = got.items
  if (item?.kind === 'responded') return JSON.parse(item.json)
  if (item?.kind === 'encoded') return JSON.parse(fromUtf8(joinParts(item.parts)))
  return item?.kind === 'forward' ? undefined : assert.fail(JSON.stringify(item))
}
