/**
 * Compares Karst with op-revm 20, the EVM of op-reth, on generated transactions. That release still has Jovian's
 * limit for the BN254 pairing, which must be the only difference.
 *
 * op-revm.txt has its results for the first cases, so that they can be checked without Rust. After a change to
 * op-cases.ts, run `npm run setup:peers -- --op-revm`, and then this test with `UPDATE=1`.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import test from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import '#test/support/wasm.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { OP_FORKS } from '#ethereum/chain/op-stack/forks.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { transactionRunner } from '#ethereum/evm/block/transaction-runner.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { threadEvm } from '#ethereum/revm/evm.ts'
import type { BlockChange } from '#ethereum/revm/evm-values.ts'
import { needs, OP_REVM } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { CHAIN_ID, drawCase, type OpCase, SUBJECTS, toJson } from './op-cases.ts'

const RECORDING = new URL('op-revm.txt', import.meta.url)
const RECORDED_CASES = 600
const CASES_PER_RUN = 1_000
const PAIRING_BYTES_MAX = { karst: 57_600, jovian: 81_984 }

interface Outcome {
  readonly status: string
  readonly gasUsed?: number
  readonly output?: string
  readonly logs?: readonly object[]
  /** New values, by address and field or slot. */
  readonly changes?: Readonly<Record<string, string>>
}

test('Karst agrees with op-revm, except for the limit of the pairing', needs('op-revm'), async () => {
  const count = sized(RECORDED_CASES, 20_000)
  for (let first = 0; first < count; first += CASES_PER_RUN) {
    const cases = await drawCases(first, Math.min(CASES_PER_RUN, count - first))
    const printed = execFileSync(OP_REVM, { input: cases.map(toJson).join('\n'), maxBuffer: 2 ** 28 })
    const expected = String(printed)
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as Outcome)
    if (first === 0 && process.env['UPDATE'])
      writeFileSync(RECORDING, `${expected.slice(0, RECORDED_CASES).map(summaryOf).join('\n')}\n`)
    for (const [i, one] of cases.entries())
      assert.deepEqual(execute(one).outcome, expected[i], `case ${first + i}`)
  }
})

test("Karst agrees with op-revm's recorded results, except for the limit of the pairing", async () => {
  const results = (await drawCases(0, RECORDED_CASES)).map((one) => ({ ...one, ...execute(one) }))
  assert.deepEqual(
    results.map(({ outcome }) => summaryOf(outcome)),
    readFileSync(RECORDING, 'utf8').trim().split('\n'),
  )
  assert.ok(results.some(({ isOverLimit }) => isOverLimit))
  const seen = new Set(
    results.flatMap(({ subject, transaction, outcome }) =>
      [subject, transaction.type].map((of) => `${of} ${outcome.status}`),
    ),
  )
  const wanted = [
    ...Object.keys(SUBJECTS).map((subject) => `${subject} success`),
    ...[0, 1, 2, 4, 126].flatMap((type) =>
      ['success', 'revert', 'halt'].map((status) => `${type} ${status}`),
    ),
    'gasCap invalid',
  ]
  assert.deepEqual(
    wanted.filter((kind) => !seen.has(kind)),
    [],
  )
})

function drawCases(first: number, count: number): Promise<OpCase[]> {
  return Promise.all(Array.from({ length: count }, (_, i) => drawCase(createPrng(`karst ${first + i}`))))
}

/** Returns the outcome under Karst with op-revm's limit, and asserts that Karst's own matters only for a larger input. */
function execute(one: OpCase): { readonly outcome: Outcome; readonly isOverLimit: boolean } {
  const config = opConfig(
    CHAIN_ID,
    OP_FORKS.map(() => 0),
  )
  const genesis = parseGenesis(
    toJson({ ...one.header, coinbase: one.header['miner'], config, alloc: one.alloc }),
  )
  const { header } = genesis
  const view = MapState.fromGenesis(genesis)
  const block = {
    header,
    transactions: [decodeTransaction(fromHex(one.raw))],
    senders: [fromHex(one.transaction.from)],
  }
  const run = (rules: Rules): Outcome => {
    const evm = threadEvm()
    evm.bind(view, environmentOf(header, rules, 'transaction'), unpaced)
    evm.begin()
    const outcome = transactionRunner(evm, block, rules)(0)
    const { accounts } = evm.finish()
    if (outcome.kind === 'invalid' || outcome.kind === 'missing') return { status: outcome.kind }
    return {
      status: outcome.kind,
      gasUsed: Number(outcome.gasUsed),
      output: toHex(outcome.output),
      logs: outcome.logs.map(({ address, topics, data }) => ({
        address: toHex(address),
        data: toHex(data),
        topics: topics.map((topic) => toHex(topic)),
      })),
      changes: Object.fromEntries(accounts.flatMap((account) => changesOf(account, view))),
    }
  }
  const karst = genesis.config.rulesAt(header.number, header.timestamp)
  const own = run(karst)
  const outcome = run(withJovianPairing(karst))
  const isOverLimit = !isDeepStrictEqual(own, outcome)
  const { pairingBytes = 0 } = one
  if (isOverLimit)
    assert.ok(pairingBytes > PAIRING_BYTES_MAX.karst && pairingBytes <= PAIRING_BYTES_MAX.jovian)
  return { outcome, isOverLimit }
}

function withJovianPairing(rules: Rules): Rules {
  const evmRules = rules.set.evmRules ?? assert.fail()
  const precompiles = evmRules.precompiles.map((rule) =>
    rule.number === 8 ? { ...rule, inputBytesMax: PAIRING_BYTES_MAX.jovian } : rule,
  )
  return { ...rules, set: { ...rules.set, evmRules: { ...evmRules, precompiles } } }
}

function changesOf(change: BlockChange, view: StateView): [key: string, value: string][] {
  const row = new Uint8Array(ACCOUNT_BYTES)
  const absent = [0n, 0n, BigInt(EMPTY_CODE_HASH)]
  const before =
    view.account(change.address, row) === Lookup.found
      ? [row.subarray(0, 8), row.subarray(8, 40), row.subarray(40, 72)].map((field) => bigintFrom(field))
      : absent
  const after = change.exists
    ? [change.nonce, bigintFrom(change.balance), bigintFrom(change.codeHash)]
    : absent
  const quantity = (value: bigint | undefined): string => `0x${value?.toString(16)}`
  return [
    ...['nonce', 'balance', 'codeHash'].flatMap((name, i) =>
      before[i] === after[i] ? [] : [[name, quantity(after[i])] as const],
    ),
    ...change.slots.map(
      ({ key, value }) => [quantity(bigintFrom(key)), quantity(bigintFrom(value))] as const,
    ),
  ].map(([field, value]) => [`${toHex(change.address)} ${field}`, value])
}

function summaryOf({ status, gasUsed = 0, output, logs, changes = {} }: Outcome): string {
  const rest = JSON.stringify([output, logs, Object.entries(changes).sort(([a], [b]) => (a < b ? -1 : 1))])
  return `${status} ${gasUsed} ${hash('sha256', rest).slice(0, 12)}`
}
