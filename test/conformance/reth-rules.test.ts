/** Chooses the rules of reth's built-in chains from its recorded responses, whose own configs are incomplete. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { gunzipSync } from 'node:zlib'
import '#test/support/wasm.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { presetConfig } from '#ethereum/chain/fork/presets.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { fetchRules, requireAgreement } from '#master/rules/chain-config.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { judgeBlock } from './runner/blocks.ts'
import { readBlock, readCodes } from './runner/recorded-block.ts'

const NAMESPACES = {
  'by its socket': /./,
  'with debug': /^(eth|debug)_/,
  'with neither admin nor debug': /^eth_/,
}
const OSAKA_BLOCKS = { mainnet: [24_341_035, 24_628_608, 24_647_140, 25_229_957], sepolia: [10_100_112] }

/** Returns the verdict on a reth that is at the genesis of `chain`, and serves only the `offered` methods. */
async function rulesOf(chain: string, offered: RegExp) {
  const lines = gunzipSync(readFileSync(join(testData('reth'), 'chains.jsonl.gz')))
    .toString()
    .trim()
    .split('\n')
  const recorded = lines
    .map((line) => JSON.parse(line) as { chain: string; request: { method: string }; response: RpcOutcome })
    .filter((exchange) => exchange.chain === chain && offered.test(exchange.request.method))
  const request = async (method: string): Promise<RpcOutcome> =>
    recorded.find((exchange) => exchange.request.method === method)?.response ?? {
      error: { code: -32601, message: 'Method not found' },
    }
  const result = async (method: string) => ((await request(method)) as { result: unknown }).result
  const chainId = BigInt(String(await result('eth_chainId')))
  const genesis = headerFromJson(await result('eth_getBlockByNumber'))
  const verdict = await fetchRules({ request }, { chainId, genesis, isDev: false })
  requireAgreement(verdict)
  return verdict
}

for (const [how, offered] of Object.entries(NAMESPACES)) {
  test(`reth ${how} gets the right rules for its built-in chains`, needs('reth'), async () => {
    for (const chain of ['mainnet', 'sepolia']) {
      const { source, config } = await rulesOf(chain, offered)
      assert.deepEqual([source, config.schedule], ['preset', parseChainConfig(presetConfig(chain)).schedule])
    }
    // reth 2.5.1 was released before Hoodi's Amsterdam had a date.
    const hoodi = await rulesOf('hoodi', offered)
    const untilBpo2 = parseChainConfig({ ...presetConfig('hoodi'), amsterdamTime: undefined })
    assert.deepEqual(
      [hoodi.source, hoodi.confirmedBy, hoodi.config.schedule],
      ['preset', 'eth_config', untilBpo2.schedule],
    )
    assert.deepEqual(hoodi.missingAtClient, [{ key: 'amsterdamTime', at: 1_797_361_944 }])
    const dev = await rulesOf('dev', offered)
    const { fork, blob, chainId } = dev.config.rulesAt(0, dev.head.timestamp)
    assert.deepEqual([dev.confirmedBy, chainId, fork, blob?.max], ['eth_config', 1_337n, 'osaka', 9])
  })
}

test(
  "recorded Osaka blocks pass under the rules chosen by reth's socket",
  needs('reth', 'mainnet-blocks'),
  async () => {
    const dir = testData('mainnet-blocks')
    const codes = readCodes(dir)
    for (const [chain, numbers] of Object.entries(OSAKA_BLOCKS)) {
      const { config } = await rulesOf(chain, NAMESPACES['by its socket'])
      for (const number of numbers) {
        const recorded = readBlock(join(dir, `${number}.json.br`), codes)
        const rules = config.rulesAt(number, recorded.block.header.timestamp)
        assert.deepEqual(
          [number, rules.fork, judgeBlock({ ...recorded, rules })],
          [number, 'osaka', { kind: 'passed' }],
        )
      }
    }
  },
)
