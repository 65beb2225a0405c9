/**
 * Verifies a partial-state store whose state sync is complete. It recomputes the head's state root from the
 * local rows and the synced state below them, in one pass over the synced state.
 */
import { encodeRlp } from '#chain/codec/rlp.ts'
import { ACCOUNT_BYTES } from '#chain/state-view.ts'
import { RootBuilder } from '#chain/trie/root-builder.ts'
import { equalBytes, toHex, trimZeros } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { reading } from '#io/storage/key-value.ts'
import { codeHashIn, decodeAccount } from '#store/rows/rows.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { CheckDeps, CheckResult } from '#store/trie/check.ts'
import type { BaseSources } from './base-layers.ts'
import { readRange } from './synced-state.ts'
import { type Entry, FIRST_KEY, isEnd, fractionBelow } from './entries.ts'
import { FIRST_ROW, applyOverlay, putOverlay, withChanges } from './local-layer.ts'

const ROWS_AT_ONCE = 10_000
const PACKS_AT_ONCE = 256

type Mismatch = Extract<CheckResult, { readonly kind: 'differs' }>

/**
 * Compares the recomputed state root with the head's header, and checks that the code of every contract is
 * stored.
 *
 * @throws Fault check/incomplete if state sync has not finished
 */
export function checkSyncedState(
  snapshot: Snapshot,
  copy: BaseSources['copy'],
  deps: CheckDeps,
): CheckResult {
  const block = snapshot.heads.head.number
  const state = snapshot.stateAt(block)
  const result = computeStateRoot(
    entriesAtHead(snapshot, copy, deps),
    (hash) => state.code(hash) !== undefined,
  )
  if (result.kind === 'differs') return result
  const expected = snapshot.header(block)?.stateRoot as Uint8Array
  if (!equalBytes(result.root, expected))
    return mismatch(`the state root of block ${block}`, expected, result.root)
  return { ...result, kind: 'equal', block }
}

export interface StateRoot {
  readonly kind: 'root'
  readonly root: Uint8Array
  readonly accounts: number
  readonly slots: number
}

/**
 * Computes the state root of entries in key order, in constant memory. Reports a mismatch instead if a slot has
 * no account or a contract's code is missing.
 */
export function computeStateRoot(
  entries: Iterable<Entry>,
  hasCode: (hash: Uint8Array) => boolean,
): StateRoot | Mismatch {
  const [trie, storage] = [new RootBuilder(), new RootBuilder()]
  const counts = { accounts: 0, slots: 0 }
  let owner: Entry | undefined
  const finishOwner = (): void =>
    owner && trie.leaf(owner.account, encodeAccountLeaf(owner.value, storage.root()))
  for (const entry of entries) {
    if (entry.slot.length > 0) {
      if (owner === undefined || !equalBytes(owner.account, entry.account))
        return mismatch(`the owner of slot ${toHex(entry.slot)}`, entry.account)
      storage.leaf(entry.slot, encodeRlp(entry.value))
      counts.slots++
      continue
    }
    finishOwner()
    owner = entry
    counts.accounts++
    const codeHash = codeHashIn(entry.value)
    if (codeHash && !hasCode(codeHash)) return mismatch(`the code of ${toHex(entry.account)}`, codeHash)
  }
  finishOwner()
  return { kind: 'root', root: trie.root(), ...counts }
}

function* entriesAtHead(snapshot: Snapshot, copy: BaseSources['copy'], deps: CheckDeps): Generator<Entry> {
  const marker = snapshot.stateSyncMarker()
  if (copy === undefined || marker === undefined || !isEnd(marker.next))
    throw new Fault(
      'check/incomplete',
      'cannot check a partial-state store before state sync is complete: let the replica finish with --state-sync or --state-from',
    )
  const scratch = deps.scratch()
  for (let from: Uint8Array | undefined = FIRST_ROW; from !== undefined; ) {
    const { rows, next } = snapshot.localRows(snapshot.heads.head.number, { from, rowsMax: ROWS_AT_ONCE })
    scratch.write((tx) => putOverlay(tx, rows))
    from = next
  }
  for (let from = FIRST_KEY; !isEnd(from); ) {
    const stored = readRange(copy, { from, packsMax: PACKS_AT_ONCE })
    const synced = withChanges(stored, snapshot.corrections(stored))
    const range = reading(scratch, (tx) => applyOverlay(tx, synced, ROWS_AT_ONCE))
    yield* range.entries
    from = range.to
    deps.onProgress(fractionBelow(from), 1)
  }
}

/** Encodes a stored account as the RLP value of its state trie leaf. */
export function encodeAccountLeaf(row: Uint8Array, storageRoot: Uint8Array): Uint8Array {
  const account = new Uint8Array(ACCOUNT_BYTES)
  decodeAccount(row, account)
  const [nonce, balance] = [account.subarray(0, 8), account.subarray(8, 40)]
  return encodeRlp([trimZeros(nonce), trimZeros(balance), storageRoot, account.subarray(40)])
}

function mismatch(what: string, expected: Uint8Array, computed?: Uint8Array): Mismatch {
  return {
    kind: 'differs',
    what,
    expected: toHex(expected),
    computed: computed ? toHex(computed) : 'nothing',
  }
}
