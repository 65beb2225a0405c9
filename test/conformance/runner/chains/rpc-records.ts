/**
 * Verifies blocks of other chains that were recorded over JSON-RPC. Most recordings have no state, and some
 * have only part of the block.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { blockFromJson, receiptFromJson } from '#ethereum/chain/block/block-json.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { receiptsRootAndBloom, stateRoot } from '#ethereum/chain/block/roots.ts'
import {
  blockDifference,
  executionDifference,
  receiptsDifference,
} from '#ethereum/chain/block/verify-block.ts'
import { commitStateCalls, STATE_SYNC } from '#ethereum/chain/bor/state-sync.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { headerDifference } from '#ethereum/chain/header/header-rules.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { threadEvm } from '#ethereum/revm/evm.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { bigintFrom, concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Verdict } from '#test/conformance/runner/run.ts'
import { readRecord, recordedConfig, recordedGenesis } from './configs.ts'

export interface RpcRecord {
  readonly chain: string
  readonly block?: JsonObject
  readonly headers?: readonly Hex[]
  readonly receipts?: readonly JsonObject[]
  readonly transactions?: readonly JsonObject[]
  readonly system?: readonly RecordedCall[]
}

interface RecordedCall {
  readonly to: Hex
  readonly input: Hex
  readonly changes: readonly {
    readonly address: Hex
    readonly slot: Hex
    readonly before: Hex
    readonly after: Hex
  }[]
}

/** The only Polygon blocks that change the state, from genesis up to the last one listed. */
const FROM_GENESIS = [64, 447]

/** Verifies one recording. @throws AssertionError or Fault chain/* if it contradicts the chain's rule set */
export function judgeRpcRecord(record: RpcRecord, dir: string): Verdict {
  const { block, headers, receipts = [] } = record
  const config = recordedConfig(record.chain, dir)
  if (headers !== undefined)
    judgeHeaders(
      headers.map((rlp) => headerFromRlp(fromHex(rlp))),
      receipts,
      config,
    )
  else if (block === undefined)
    return {
      kind: 'skipped',
      reason:
        'it has no block: state syncs before Madhugiri are not part of any block, so the node serves them',
    }
  else if (block['stateRoot'] === undefined)
    assert.equal(toHex(receiptsRootAndBloom(receipts.map(receiptOf)).root), block['receiptsRoot'])
  else if (record.system === undefined) judgeBlock(block, receipts, config)
  else if (FROM_GENESIS.includes(Number(block['number']))) executeFromGenesis(Number(block['number']), dir)
  else judgeStateSync(headerFromJson(block), record.system.at(-1) as RecordedCall, dir)
  return { kind: 'passed' }
}

function receiptOf(json: JsonObject) {
  return receiptFromJson(json, Number(json['type'] ?? 0))
}

function judgeBlock(json: JsonObject, receipts: readonly JsonObject[], config: ChainConfig): void {
  const header = headerFromJson(json)
  const block = blockFromJson({ transactions: [], ...json }, header.hash)
  if (json['transactions'] !== undefined) assert.equal(blockDifference(block), undefined)
  assert.deepEqual(
    block.transactions.map((one) => toHex(recoverSender(one) ?? assert.fail())),
    block.senders.map((one) => toHex(one)),
  )
  // The parent is not recorded, so the gas limit is not checked.
  assert.equal(
    config.rulesAt(header.number, header.timestamp).set.headerDifference(header, header),
    undefined,
  )
  judgeReceipts(header, receipts, config)
}

function judgeReceipts(header: Header, json: readonly JsonObject[], config: ChainConfig): void {
  const receipts = json.map(receiptOf)
  assert.equal(receiptsDifference({ header } as Block, receipts), undefined)
  const { set } = config.rulesAt(header.number, header.timestamp)
  if (set.sealing !== 'authority') return
  const recipient = toHex(set.feeRecipient(header))
  for (const { logs } of receipts)
    assert.equal(toHex(logs.at(-1)?.topics[3] ?? assert.fail('no fee log'), 12), recipient)
}

/** The last header of each sprint lists the validators of the next, 40 bytes each. */
function judgeHeaders(
  headers: readonly Header[],
  receipts: readonly JsonObject[],
  config: ChainConfig,
): void {
  let validators: string | undefined
  for (const [i, header] of headers.entries()) {
    const parent = headers[i - 1]
    const rules = config.rulesAt(header.number, header.timestamp)
    assert.equal(parent && headerDifference(header, parent, rules), undefined)
    assert.notEqual(
      validators?.includes(toHex(rules.set.feeRecipient(header)).slice(2)),
      false,
      'a validator seals',
    )
    if (header.number % 64 === 63) validators = toHex(header.extraData.subarray(32, -65))
  }
  const own = headers.find(({ hash }) => hash === receipts[0]?.['blockHash'])
  judgeReceipts(own ?? assert.fail('the receipts have no header'), receipts, config)
}

function executeFromGenesis(last: number, dir: string): void {
  const genesis = recordedGenesis(dir)
  assert.equal(genesis.header.hash, '0xa9c28ce2141b56c474f1dc504bee9b01eb1bd7d1a507580d5519d4437a97de1b')
  const state = MapState.fromGenesis(genesis)
  for (const number of FROM_GENESIS.filter((one) => one <= last)) {
    const { block: json, transactions, system = [] } = readRecord<RpcRecord>(join(dir, `${number}.json.br`))
    const header = headerFromJson(json)
    const systemCalls = system.map(({ to, input }) => ({ to: fromHex(to), data: fromHex(input) }))
    const block = { ...blockFromJson({ ...json, transactions }, header.hash), systemCalls }
    const executed = executeBlock(block, genesis.config.rulesAt(number, header.timestamp), state)
    assert.equal(executed.kind, 'executed')
    assert.equal(blockDifference(block) ?? executionDifference(block, executed), undefined)
    state.applyDelta(executed.delta)
    const { accounts, slots } = state.contents()
    assert.equal(toHex(stateRoot(accounts, slots)), toHex(header.stateRoot))
  }
}

/**
 * Checks that Polygon's state receiver contract accepts the recorded event, as encoded in a transaction of
 * type 0x7f.
 */
function judgeStateSync(header: Header, { to, input, changes }: RecordedCall, dir: string): void {
  const data = fromHex(input)
  const event = decodeRlp(data.subarray(100, 100 + Number(bigintFrom(data.subarray(68, 100))))) as RlpItem[]
  const [call] = commitStateCalls(
    concatBytes(Uint8Array.of(STATE_SYNC.type), encodeRlp([event.slice(0, 4)])),
    header.timestamp,
  )
  const { slot, before, after } = changes.find(({ address }) => address === to) ?? assert.fail('no counter')
  const genesis = recordedGenesis(dir)
  const state = MapState.fromGenesis(genesis)
  state.slots.set(to, new Map([[slot, fromHex(before)]]))
  const evm = threadEvm()
  evm.bind(
    state,
    environmentOf(header, genesis.config.rulesAt(header.number, header.timestamp), 'transaction'),
  )
  evm.begin()
  assert.equal(evm.systemCall(fromHex(to), call as Uint8Array).kind, 'success')
  assert.deepEqual(
    evm.finish().accounts.flatMap(({ slots }) => slots.map(({ value }) => toHex(value))),
    [after],
  )
}
