/**
 * Compares `eth_callMany` and `eth_getAccountInfo` with reth, on a short chain that geth builds. The edge cases run
 * against recorded responses of reth 2.5.1, and `UPDATE=1` records them again from such a DROVER_RETH. Drawn requests run
 * against any DROVER_RETH, in its dialect.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import * as fc from 'fast-check'
import { decodeRlpAt } from '#ethereum/chain/codec/rlp.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { Devnet, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { needs, RETH } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { CONTRACTS, COUNTER, drawnParams, EDGE_CASES, OTHER, PAYER } from './call-many-requests.ts'
import { overHttp } from '#test/differential/parity/compare.ts'
import { parityDialectOf } from '#test/differential/parity/dialect.ts'
import { createExecutedChain, type ExecutedChain, senderTo } from './executed-chain.ts'

const RECORDED = join(import.meta.dirname, 'testdata', 'reth-call-many.json')
const DRAWN = sized(500, 5_000)
/** reth 2.12 rejects a call that creates a contract and has blobs or authorizations. */
const REJECTED_CREATION = /is a create transaction|authorization list has invalid fields/
/** It also has another code for one error. */
const RECODED = /"code":-3200[03](?=,"message":"[^"]*missing blob hashes)/

test("eth_callMany and eth_getAccountInfo give reth's responses", needs('geth'), async (t) => {
  const net = await Devnet.start({
    alloc: { ...fund(PAYER), ...CONTRACTS },
    fields: { timestamp: '0x60000000' },
  })
  t.after(() => net.stop())
  const reth = RETH === undefined ? undefined : await net.addNode({ kind: 'reth' })
  const chain = await buildChain(net)
  const send = senderTo(chain.rpcHandler())
  const ours = async (method: string, params: readonly unknown[]) => outcomeOf(await send(method, params))

  if (reth !== undefined && process.env['UPDATE'] === '1') {
    const lines = []
    for (const [name, [method, ...params]] of Object.entries(EDGE_CASES))
      lines.push(`"${name}": ${JSON.stringify(outcomeOf(await rpcCall(reth.http, method, params)))}`)
    writeFileSync(RECORDED, `{\n${lines.join(',\n')}\n}\n`)
  }
  const recorded = JSON.parse(readFileSync(RECORDED, 'utf8'))
  for (const [name, [method, ...params]] of Object.entries(EDGE_CASES))
    await t.test(name, async () => assert.deepEqual(await ours(method, params), recorded[name]))

  await t.test('the number of calls and their output are limited', async () => {
    const overrides = { [OTHER]: { code: '0x621000005ff3' } } // returns 1 MiB
    const codeOf = async (length: number) => {
      const transactions = Array(length).fill({ to: OTHER })
      return (await send('eth_callMany', [[{ transactions }], {}, overrides])).error?.code
    }
    assert.equal(await codeOf(10_001), -38026)
    assert.equal(await codeOf(27), undefined)
    assert.equal(await codeOf(29), -32003) // this replica cannot spool
  })

  await t.test(`${DRAWN} drawn requests`, needs('reth-binary'), async (part) => {
    const inItsDialect = senderTo(
      chain.rpcHandler(undefined, await parityDialectOf(overHttp(reth?.http ?? ''))),
    )
    const textOf = (outcome: object) => JSON.stringify(outcome).replace(RECODED, '')
    let executed = 0
    const agrees = async (params: readonly unknown[]): Promise<void> => {
      const expected = outcomeOf(await rpcCall(reth?.http ?? '', 'eth_callMany', params))
      if (REJECTED_CREATION.test(JSON.stringify(expected))) return

      if ('result' in expected) executed++
      assert.equal(textOf(outcomeOf(await inItsDialect('eth_callMany', params))), textOf(expected))
    }
    await fc.assert(fc.property(drawnParams, agrees), { numRuns: DRAWN })
    part.diagnostic(`${executed} have a result`)
    assert.ok(executed > DRAWN / 3)
  })
})

/** Builds an empty block, and two with three calls of the counter and a withdrawal. Executes them. */
async function buildChain(net: Devnet): Promise<ExecutedChain> {
  const payer = new Wallet('payer')
  const chain = createExecutedChain(readFileSync(net.genesisFile, 'utf8'))
  for (const length of [0, 3, 3]) {
    const txs = await Promise.all(Array.from({ length }, () => payer.sign({ to: COUNTER, gas: 100_000n })))
    const withdrawals = [{ index: '0x0', validatorIndex: '0x0', address: OTHER, amount: '0x1' }] as const
    const { number } = await net.produce({ txs, withdrawals })
    const rlp = (await net.nodes[0]?.rpc('debug_getRawBlock', toHex(number))) as Hex
    chain.add(decodeRlpAt(fromHex(rlp), 0).item, true)
  }
  return chain
}

/** Only the code counts if the parameters cannot be decoded, because Drover words that error as geth does. */
function outcomeOf({ result, error }: JsonRpcResponse): object {
  if (error === undefined) return { result }
  return /^(Invalid params|invalid argument|missing value)/.test(error.message)
    ? { error: error.code }
    : { error }
}
