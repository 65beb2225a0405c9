/**
 * Derives an old block's changes under trusted rules, by executing it on state that the node reports. The receipts
 * and the gas must match the header. Each round of execution names the keys that it lacked, which the next one has.
 */
import { Fault, unlessFault } from '#base/lib/fault.ts'
import { equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Address, BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Delta, DeltaPreimages, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import { WRITTEN_BEFORE_TRANSACTIONS } from '#ethereum/evm/block/system-calls.ts'
import { unprovenView } from '#ethereum/evm/stateless/derive-unproven.ts'
import { SpeculativeState } from '#ethereum/evm/stateless/speculative-state.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { inParallel } from '#cluster/snapshot/repository/repository.ts'
import { accountRow, cellsOf, slotRow } from '#store/rows/delta-columns.ts'
import { encodeSlot } from '#store/rows/rows.ts'
import { accountOf, type ReadAccount, readAccount, readSlot, wordOf } from './node-state.ts'
import type { OldChanges } from './old-changes.ts'

/** A key that depends on another key's value needs a round of its own. */
const ROUNDS_MAX = 10_000

export interface OldBlock {
  readonly block: Block
  readonly rules: Rules
  /** Returns the hash of an ancestor. */
  readonly hashAt: (number: number) => BlockHash
}

/** The part of the parent's state that has been read. */
class ParentState {
  readonly accounts = new Map<Hex, Uint8Array | undefined>()
  readonly slots = new Map<Hex, Map<Hex, Uint8Array>>()
  readonly codes: Uint8Array[] = []
  readonly blockHashes = new Map<number, BlockHash>()

  /** Records an account, unless it is known. */
  addAccount(address: Hex, { record, code }: ReadAccount): void {
    if (this.accounts.has(address)) return
    this.accounts.set(address, record)
    if (code.length > 0) this.codes.push(code)
  }

  nonZeroSlots(address: Address): { readonly slot: Uint8Array; readonly value: Uint8Array }[] {
    return [...(this.slots.get(toHex(address)) ?? [])]
      .map(([slot, word]) => ({ slot: fromHex(slot), value: encodeSlot(word) }))
      .filter(({ value }) => value.length > 0)
  }

  addSlot(address: Hex, slot: Hex, value: Uint8Array): void {
    this.slots.getOrInsertComputed(address, () => new Map()).getOrInsert(slot, value)
  }
}

/**
 * Executes a block.
 *
 * @param start `trace` first takes the values from the node's prestate tracer, which saves a call for each key. A
 *   tracer reports no transaction's state exactly, so use `reads` if the result is wrong.
 * @throws Fault history/unproven, backfill/*, chain/malformed
 */
export async function executeOldBlock(
  { block, rules, hashAt }: OldBlock,
  call: CallClient,
  start: 'trace' | 'reads',
): Promise<OldChanges> {
  const { number, parentHash } = block.header
  const parent = { number: number - 1, hash: parentHash }
  const state = new ParentState()
  if (start === 'trace' && block.transactions.length > 0) await addPrestates(state, block, call)

  for (let round = 0; round < ROUNDS_MAX; round++) {
    // Only a contract that is destroyed and created again is asked for its slots. List those that have been read. The
    // others are found like those of any destroyed account.
    const recreated: Address[] = []
    const slotKeys = (address: Address) => {
      recreated.push(address)
      return state.nonZeroSlots(address).map(({ slot }) => ({ hash: keccak256(slot), key: slot }))
    }
    const view = new SpeculativeState({ ...unprovenView(state), slotKeys })

    const checked = checkBlock(block, rules, { parent, view })
    const before = checked.kind === 'different' ? undefined : valuesBefore(checked.delta, view)
    const missing = view.missing()
    if (missing === undefined) {
      if (checked.kind !== 'different')
        return changesOf(checked.delta, before as ValuesBefore, { state, recreated })
      const { field, expected, computed } = checked.difference
      throw new Fault(
        'history/unproven',
        `block ${number} has the ${field} ${expected}, but executes to ${computed}`,
      )
    }

    for (let older = missing.blockHash ?? number; older < number; older++)
      state.blockHashes.set(older, hashAt(older))
    await addReads(state, missing.keys, { call, parentHash })
  }
  throw new Fault('history/unproven', `block ${number} needs more than ${ROUNDS_MAX} rounds of reads`)
}

/** Adds the value that each key has before the first transaction that touches it. A node without the tracer adds none. */
async function addPrestates(state: ParentState, { header }: Block, call: CallClient): Promise<void> {
  const options = { tracer: 'prestateTracer', tracerConfig: { includeEmpty: true } }
  const { result } = await call('debug_traceBlockByHash', [header.hash, options])

  unlessFault(() => {
    for (const traced of jsonList(result, 'traces'))
      for (const [text, json] of Object.entries(
        jsonObject(jsonObject(traced, 'a trace')['result'], 'a prestate'),
      )) {
        const address = text.toLowerCase() as Hex
        if (WRITTEN_BEFORE_TRANSACTIONS.includes(address)) continue

        const account = jsonObject(json, 'an account')
        if (!state.accounts.has(address)) state.addAccount(address, accountOf(account))
        for (const [slot, value] of Object.entries(jsonObject(account['storage'] ?? {}, 'storage')))
          state.addSlot(address, jsonHash(slot, 'a slot'), wordOf(value))
      }
  })
}

async function addReads(
  state: ParentState,
  keys: StateKeys,
  { call, parentHash }: { readonly call: CallClient; readonly parentHash: BlockHash },
): Promise<void> {
  const addresses = [...keys.keys()].filter((address) => !state.accounts.has(address))
  await inParallel(addresses, async (address) =>
    state.addAccount(address, await readAccount(call, address, parentHash)),
  )

  const slots = [...keys].flatMap(([address, wanted]) => [...wanted].map((slot) => ({ address, slot })))
  await inParallel(slots, async (key) =>
    state.addSlot(key.address, key.slot, await readSlot(call, key, parentHash)),
  )
}

function changesOf(
  { accounts, slots, preimages }: Delta,
  before: ValuesBefore,
  { state, recreated }: { readonly state: ParentState; readonly recreated: readonly Address[] },
): OldChanges {
  const { addresses, slotAddresses, slotKeys, cleared } = preimages as DeltaPreimages
  const keys = cellsOf(slotKeys, 32)
  const changedSlots = cellsOf(slotAddresses, 20).map((address, i) => ({
    address,
    slot: keys[i] as Uint8Array,
    before: slotRow({ values: before.slotValues }, i),
    after: slotRow(slots, i),
  }))

  const rewrittenSlots = recreated.flatMap((address) =>
    state
      .nonZeroSlots(address)
      .filter(
        ({ slot }) =>
          !changedSlots.some((one) => equalBytes(one.address, address) && equalBytes(one.slot, slot)),
      )
      .map(({ slot, value }) => ({ address, slot, before: value, after: value })),
  )

  return {
    changes: [
      ...cellsOf(addresses, 20).map((address, i) => ({
        address,
        before: accountRow(before, i),
        after: accountRow(accounts, i),
      })),
      ...changedSlots,
      ...rewrittenSlots,
    ],
    wiped: [
      ...cellsOf(cleared, 20).map((address) => ({ address, isRecreated: false })),
      ...recreated.map((address) => ({ address, isRecreated: true })),
    ],
    codes: state.codes,
  }
}
