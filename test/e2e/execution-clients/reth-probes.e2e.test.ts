/** A real reth on its default flags runs the code that Drover sends to a node: the probe of rules, and the meter of traces. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { measureTrace, METER } from '#ethereum/rpc/node-load/measure-trace.ts'
import { fetchRulesEvidence } from '#master/rules/rules-evidence.ts'
import { probeRules } from '#master/rules/rules-probe.ts'
import { Devnet, DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { needs } from '#test/support/prerequisites.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import '#test/support/wasm.ts'

const GAS_CAP = 50_000_000
const TRACER = { tracer: 'callTracer' }
/** Init code that passes 64 bytes to the identity precompile, and returns one byte. */
const SMALL = { data: '0x5f5f60405f60045afa60015ff3' }
/** Init code that passes it 512 KiB, 20 times. The inputs alone are within the limit, so only the meter rules it out. */
const LARGE = { data: `0x${'5f5f620800005f60045afa50'.repeat(20)}` }

test('reth runs the probe of rules and the meter of traces', needs('geth', 'reth-binary'), async (t) => {
  const net = await Devnet.start({ alloc: {} })
  t.after(() => net.stop())
  const geth = await net.addNode({ kind: 'ordinary' })
  const reth = await net.addNode({ kind: 'reth' })
  const { hash: blockHash } = await net.produce()
  const request = requestTo(reth)

  await t.test('the probe agrees with the rules of its fork, and differs from those of another', async () => {
    const { head } = await fetchRulesEvidence({ request }, BigInt(DEVNET_CHAIN_ID))
    const genesis = JSON.parse(readFileSync(net.genesisFile, 'utf8'))
    const probe = (config: object) => {
      const parsed = parseGenesis(JSON.stringify({ ...genesis, config: { ...genesis.config, ...config } }))
      return probeRules({ request }, head, parsed.config.rulesAt(head.number, head.timestamp))
    }

    assert.deepEqual(await probe({}), { kind: 'agrees' })
    assert.match(JSON.stringify(await probe({ osakaTime: undefined })), /"differs".*CLZ/)
  })

  await t.test('the meter counts the same frames as at geth', async () => {
    const params = [{ ...SMALL, gas: '0x100000' }, { blockHash }, { tracer: METER }]
    const { result } = await requestTo(geth)('debug_traceCall', params)

    assert.ok(result.frameBytes > 512)
    assert.deepEqual(await request('debug_traceCall', params), { result })
  })

  await t.test('a small trace may be forwarded, and a large one may not', async () => {
    const measure = (call: object) =>
      measureTrace({ method: 'debug_traceCall', params: [call, 'latest', TRACER] }, GAS_CAP, request)

    assert.deepEqual(await measure(SMALL), { params: [SMALL, { blockHash }, TRACER] })
    assert.equal(await measure(LARGE), undefined)
  })
})

function requestTo({ ipc }: GethNode) {
  return async (method: string, params: readonly unknown[]) => {
    const text = await socketRequest(ipc, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const { jsonrpc: _, id: __, ...outcome } = JSON.parse(text)
    return outcome
  }
}
