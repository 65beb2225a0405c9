/**
 * Parses the fork schedule of Polygon PoS from a genesis `config` in bor's format. All forks and parameter
 * changes activate by block number.
 */
import {
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonNumber,
  type JsonObject,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import { activationOf } from '#ethereum/chain/fork/activation.ts'
import type { ProtocolStep } from '#ethereum/chain/fork/rule-set.ts'
import type { ChainConfig, ChainFamily, Rules } from '#ethereum/chain/fork/rules.ts'
import { BOR_FORKS, type BorFork, borRuleSet, SHARED_FORKS } from './rule-set.ts'

const STATE_RECEIVER = '0x0000000000000000000000000000000000001001'

export const borFamily: ChainFamily = {
  forkKeys: [
    ...ethereumFamily.forkKeys.filter((key) => key.endsWith('Block')),
    ...SHARED_FORKS.map((fork) => `${fork}Block`),
    ...BOR_FORKS.map((fork) => `bor.${fork}Block`),
  ],
  // Replicas do not need `blockAlloc`, which replaces the code of contracts at given blocks. It takes effect
  // after a block's transactions, so no call or trace depends on it.
  parameterKeys: ['sprint', 'burntContract', 'coinbase', 'stateReceiverContract'],
  read,
}

function read(json: JsonObject): ChainConfig {
  const older = ethereumFamily.read(json)
  const bor = jsonObject(json['bor'], 'config.bor')
  const forks = new Map<BorFork, number | undefined>([
    ...SHARED_FORKS.map((fork) => [fork, activationOf(json, `${fork}Block`)] as const),
    ...BOR_FORKS.map((fork) => [fork, activationOf(bor, `${fork}Block`)] as const),
  ])

  const sprint = byNumber(bor, 'sprint', jsonNumber)
  const burnt = byNumber(bor, 'burntContract', address)
  const coinbase = byNumber(bor, 'coinbase', address)
  const fixed = {
    stateReceiver: address(
      bor['stateReceiverContract'] ?? STATE_RECEIVER,
      'config.bor.stateReceiverContract',
    ),
    blockAlloc: new Map(byNumber(bor, 'blockAlloc', replacedCodes)),
  }

  // Split the chain into ranges of blocks in which no fork or parameter changes, and build the rules of each.
  const changes = [
    0,
    ...older.schedule.blocks,
    ...forks.values(),
    ...[...sprint, ...burnt, ...coinbase].map(([at]) => at),
  ]
  const ranges = ascending(changes).map((from): Entry<Rules> => {
    const has = (fork: BorFork, number = from): boolean =>
      number >= (forks.get(fork) ?? Number.POSITIVE_INFINITY)
    const values = {
      sprintBlocks: valueAt(sprint, from) || 1,
      burntContract: valueAt(burnt, from),
      coinbase: valueAt(coinbase, from),
    }

    const unmerged = older.simulatedRules({ number: from, timestamp: 0, merged: false }).fork
    // The Lisovo fork added the opcode CLZ, which was the last part of Osaka's EVM that Polygon lacked.
    const fork = has('lisovo') ? 'osaka' : (SHARED_FORKS.findLast((one) => has(one)) ?? unmerged)
    return [from, { chainId: older.chainId, fork, set: borRuleSet({ has, ...values, ...fixed }) }]
  })

  const rulesAt = (number: number): Rules => valueAt(ranges, number) as Rules
  const blocks = ascending([...older.schedule.blocks, ...forks.values()])
  return {
    ...older,
    schedule: { blocks, times: [] },
    rulesAt,
    simulatedRules: ({ number }) => rulesAt(number),
  }
}

/** A value and the first block to which it applies. */
type Entry<T> = readonly [from: number, value: T]

/** Parses a table of `config.bor` that is keyed by block number, and returns its entries in ascending order. */
function byNumber<T>(bor: JsonObject, key: string, parse: (value: unknown, what: string) => T): Entry<T>[] {
  const what = `config.bor.${key}`
  return Object.entries(jsonObject(bor[key] ?? {}, what))
    .map(([from, value]): Entry<T> => [jsonNumber(from, `a key of ${what}`), parse(value, `${what}.${from}`)])
    .sort(([a], [b]) => a - b)
}

function valueAt<T>(entries: readonly Entry<T>[], number: number): T | undefined {
  return entries.findLast(([from]) => number >= from)?.[1]
}

function ascending(numbers: readonly (number | undefined)[]): number[] {
  return [...new Set(numbers)].filter((number) => number !== undefined).sort((a, b) => a - b)
}

/** Parses an address with or without the 0x prefix. */
function address(value: unknown, what: string): Uint8Array {
  return jsonFixed(String(value).replace(/^(0x)?/, '0x'), 20, what)
}

/** Parses one block's entry of `blockAlloc` into the steps that replace the code of its accounts. */
function replacedCodes(value: unknown, what: string): ProtocolStep[] {
  return Object.entries(jsonObject(value, what)).map(([key, account]) => {
    const { code = '0x', balance = 0 } = jsonObject(account, what)
    return {
      kind: 'code',
      address: address(key, what),
      code: jsonBytes(code, what),
      balance: jsonBigint(balance, what),
    }
  })
}
