/**
 * Builds a store's state trie in bounded steps, between which the store goes on applying and undoing blocks
 * (README.md). Each step is one transaction that also stores where the next one resumes.
 *
 * A *partial-state* store started without a state. It has its own (*local*) rows for the keys that blocks
 * have changed, a *marker* for each account whose storage a block has cleared, and all other keys in its base
 * state. The stages `storage` and `accounts` add the base state in hash order, `local` overwrites it with the
 * local rows and markers, and `owners` checks that every storage trie has an account. Then the root is
 * compared with the head's. A store with the full state needs only `local`.
 *
 * Invariant: a key without a local row or a marker has the same value in every valid base state. Blocks can
 * therefore be ignored until `local` begins, and from then on they update the trie themselves.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { leafValue } from '#ethereum/chain/trie/leaves.ts'
import { ACCOUNTS, accountOfRow, rootKey, storageOwner } from '#ethereum/chain/trie/rows.ts'
import { updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { BranchRows } from '#ethereum/chain/trie/update.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { type KeyValue, reading, type Row, type WriteTx } from '#base/io/storage/key-value.ts'
import { BaseLayers, type BaseSources } from '#store/base-state/base-layers.ts'
import { afterAccount, type Entry, FIRST_KEY, HASH_BYTES, isKey, keyOf } from '#store/base-state/entries.ts'
import { FIRST_ROW, readLocalRows } from '#store/base-state/local-layer.ts'
import { readBaseMarker } from '#store/chunks/base-marker.ts'
import { clearedAt } from '#store/cleared-storage.ts'
import type { DiffLayerCache } from '#store/diff-layers/diff-layers.ts'
import { readHasPartialState, readStatus, type Status, prunedBelow } from '#store/meta.ts'
import { getParts } from '#store/parts.ts'
import { hashText, readBlockHash } from '#store/rows/chain-rows.ts'
import { accountIn, codeHashIn, Tag } from '#store/rows/rows.ts'
import { trieReader } from './block-trie.ts'
import { changesFromBase, firstStorageOwner } from './base-changes.ts'
import { compareRoot, headPosition, putLocalRows } from './follow-blocks.ts'
import { RowBuffer, type RowWrite } from './row-buffer.ts'
import { changesOfEntries } from './state-changes.ts'
import {
  ALL_KEYS,
  describeTrie,
  isAllKeys,
  type KeyRange,
  newBuild,
  putTrie,
  readTrie,
  rebuildOf,
  removeTrie,
  type StoredTrie,
  type TrieBuild,
  type TrieStage,
  type TrieStatus,
  type TrieStep,
} from './trie-status.ts'
import { isInGap } from '#store/rows/body-rows.ts'

/** Leaves per transaction if nothing else waits for the store. Each needs a few branch rows of its own. */
const LEAVES_MAX = 8_000
/**
 * The costs of writing a local row and of checking a storage trie's account, in units of one appended leaf,
 * and the bytes of code that can be hashed at that unit's cost. They make all steps take a similar time.
 */
const LOCAL_LEAF_COST = 4
const OWNER_COST = 2
const CODE_BYTES_PER_LEAF = 500
/**
 * The maximum number of hashes of checked code to remember. This saves work because most contracts are copies
 * of a few others.
 */
const CHECKED_CODES_MAX = 65_536
/**
 * The size up to which a trie is dropped at once. A larger one is deleted in steps, because dropping a table
 * visits all its pages in one transaction.
 */
const CLEAR_BYTES_MAX = 256 * 2 ** 20

export interface TrieBuilderDeps {
  readonly cache: DiffLayerCache
  readonly sources: BaseSources
}

/** The reason why a step could not advance the build. */
type Pause = Extract<TrieStep, { readonly kind: 'waiting' | 'missingCode' }>
/** The trie's status after a step that did advance it. */
type Progress = Exclude<StoredTrie, { readonly kind: 'none' }>

interface Step {
  readonly tx: WriteTx
  readonly status: Status
  /** Undefined for a store with the full state. */
  readonly base: BaseLayers | undefined
  readonly leavesMax: number
}

/** Implements the methods of `Store` that build its trie. */
export class TrieBuilder {
  readonly #kv: KeyValue
  readonly #deps: TrieBuilderDeps
  readonly #branches = new BranchRows()
  readonly #checkedCodes = new Set<string>()
  #isImporting = false

  constructor(kv: KeyValue, deps: TrieBuilderDeps) {
    this.#kv = kv
    this.#deps = deps
  }

  status(): TrieStatus {
    return describeTrie(this.#stored())
  }

  /** Starts a new build. For a partial-state store that has a trie, it may cover only a range of keys. */
  restart(wanted = ALL_KEYS): void {
    assert(isKey(wanted.from) && isKey(wanted.to), 'a range must be given by hashed keys')
    assert(compareBytes(wanted.from, wanted.to) < 0, 'a range must end after its start')

    this.#isImporting = false
    this.#kv.write((tx) => {
      const status = readStatus(tx)
      const trie = readTrie(tx, status)
      const canKeepOtherKeys = trie.kind !== 'none' && readHasPartialState(tx)
      putTrie(tx, status, canKeepOtherKeys ? rebuildOf(trie, wanted) : newBuild())
    }, 'reserve')
  }

  /** Runs steps until the trie is built, or the build has to wait. */
  run(): TrieStep {
    for (;;) {
      const step = this.step(LOCAL_LEAF_COST * LEAVES_MAX)
      if (step.kind !== 'building') return step
    }
  }

  /** Runs one step, with about the work of appending `leavesMax` leaves, and returns the new status. */
  step(leavesMax: number): TrieStep {
    const trie = this.#stored()
    if (trie.kind === 'none' || trie.kind === 'verified') return trie

    // Wait while the state is not that of any block, which is the case while many blocks are being applied at
    // once, and within a gap.
    const now = reading(this.#kv, readStatus)
    if (now.catchingUpTo !== undefined || reading(this.#kv, (tx) => isInGap(tx, now, now.heads.head.number)))
      return { kind: 'waiting', reason: 'catch-up' }

    // Empty the tables for a new build, and also after an interrupted import.
    if (trie.kind === 'building' && (trie.stage === 'clear' || trie.stage === 'import')) {
      if (isAllKeys(trie.range) && this.#kv.bytes('trie') > CLEAR_BYTES_MAX) {
        this.#kv.write((tx) => removeFirstRows(tx, leavesMax))
        return describeTrie(newBuild())
      }
      this.#clear(trie)
    }

    return this.#kv.write((tx) => {
      const status = readStatus(tx)
      const base = readHasPartialState(tx) ? openBase(tx, status, this.#deps.sources) : undefined
      try {
        const step = { tx, status, base, leavesMax }
        const next = trie.kind === 'mismatch' ? recheck(step, trie) : this.#advance(step, trie)
        if (next.kind === 'waiting' || next.kind === 'missingCode') return next

        putTrie(tx, status, next)
        return describeTrie(next)
      } finally {
        base?.release()
      }
    })
  }

  /** Appends a batch of trie rows from a snapshot. The first batch discards the existing trie. */
  import(rows: readonly Row[]): void {
    if (!this.#isImporting) {
      this.restart()
      this.#clear(newBuild())
      this.#kv.write((tx) => putTrie(tx, readStatus(tx), { ...newBuild(), stage: 'import' }))
      this.#isImporting = true
    }

    const trie = this.#stored()
    if (trie.kind !== 'building' || trie.stage !== 'import') return
    this.#kv.write((tx) => {
      for (const { key, value } of rows) tx.append('trie', key, value)

      // Record the last key only to show progress. An interrupted import does not resume, but starts over.
      const next = accountOfRow(rows.at(-1)?.key ?? ACCOUNTS) ?? trie.next
      putTrie(tx, readStatus(tx), { ...trie, next, leaves: trie.leaves + rows.length })
    })
  }

  /** Removes the trie, if the store has one. */
  drop(): void {
    if (this.#stored().kind === 'none') return

    // Mark the trie as being built first, so that a kill cannot leave a usable trie with missing rows.
    this.restart()
    this.#clear(newBuild())
    this.#kv.write(removeTrie, 'reserve')
  }

  /** Ends an import, which replaces the stages `storage` and `accounts`. */
  finishImport(): void {
    if (this.#isImporting && this.#isAt('import'))
      this.#kv.write((tx) => putTrie(tx, readStatus(tx), begin(newBuild(), 'local')))
    this.#isImporting = false
  }

  #stored(): StoredTrie {
    return reading(this.#kv, (tx) => readTrie(tx, readStatus(tx)))
  }

  #isAt(stage: TrieStage): boolean {
    const trie = this.#stored()
    return trie.kind === 'building' && trie.stage === stage
  }

  /** Removes the trie's history and, if the build covers all keys, its rows. */
  #clear({ range }: TrieBuild): void {
    this.#kv.clear('trieChanges')
    this.#kv.clear('trieHistory')
    if (isAllKeys(range)) this.#kv.clear('trie')
  }

  #advance(step: Step, build: TrieBuild): Progress | Pause {
    switch (build.stage) {
      case 'clear':
      case 'import':
        return begin(newBuild(build.range), step.base === undefined ? 'local' : 'storage')
      case 'storage':
      case 'accounts':
        return this.#addBase(step, build)
      case 'local':
        return this.#addLocal(step, build)
      case 'owners':
        return checkOwners(step, build)
    }
  }

  /** Runs a step of the stage `storage` or `accounts`: adds the next range of the base state to the trie. */
  #addBase(step: Step, build: TrieBuild): Progress | Pause {
    const { tx, leavesMax } = step
    const range = step.base?.range(build.next, leavesMax)
    if (range === undefined) return { kind: 'waiting', reason: 'base-state' }

    const part = build.stage === 'storage' ? 'storage' : 'accounts'
    let { entries, to } = changesFromBase(tx, range, { part, end: build.range.to, leavesMax })
    if (part === 'accounts') {
      const checked = this.#checkCode(step, entries)
      if (typeof checked !== 'number') return checked

      // Resume at the first account whose code is unchecked. If the range ends among an account's slots, skip the rest
      // of them, because this stage adds no slots.
      if (checked < entries.length) to = keyOf(entries[checked] as Entry)
      else if (to.length > HASH_BYTES) to = afterAccount(to)
      entries = entries.slice(0, checked)
    }

    const buffer = new RowBuffer(trieReader(tx))
    updateHashedState(buffer, changesOfEntries(entries), this.#branches)
    appendRows(tx, buffer.take())

    const advanced = { ...build, next: to, leaves: build.leaves + entries.length }
    if (compareBytes(to, build.range.to) < 0) return advanced
    return begin(advanced, part === 'storage' ? 'accounts' : 'local')
  }

  /** Runs a step of the stage `local`: writes the next page of the store's own rows to the trie. */
  #addLocal(step: Step, build: TrieBuild): Progress | Pause {
    const { tx, status, base } = step
    const { cache } = this.#deps
    const position = headPosition(tx, status, { cache, hasPartialState: base !== undefined })
    const wanted = { from: build.next, rowsMax: Math.ceil(step.leavesMax / LOCAL_LEAF_COST) }
    const page = readLocalRows(tx, position, wanted)

    // Keep the rows in the build's range. Also keep those of accounts with cleared storage, because writing the marker
    // removes all of the account's slots from the trie, including those outside the range.
    const isNeeded = ({ key }: Row): boolean =>
      includes(build.range, key.subarray(1)) || clearedAt(tx, status, accountIn(key)) !== undefined
    let rows = isAllKeys(build.range) ? page.rows : page.rows.filter(isNeeded)
    let { next } = page

    // In a partial-state store, check the accounts' code, and end the page at the first account that is left
    // unchecked.
    if (base !== undefined) {
      const accounts = rows.filter(({ key }) => key[0] === Tag.account)
      const checked = this.#checkCode(
        step,
        accounts.map(({ key, value }) => ({ account: accountIn(key), value })),
      )
      if (typeof checked !== 'number') return checked

      const unchecked = accounts[checked]
      if (unchecked) {
        rows = rows.slice(0, rows.indexOf(unchecked))
        next = unchecked.key
      }
    }

    putLocalRows(tx, rows)
    const advanced = { ...build, leaves: build.leaves + rows.length }
    if (next !== undefined) return { ...advanced, next }
    return base === undefined ? compareRoot(tx, status) : begin(advanced, 'owners')
  }

  /**
   * Checks the code of as many accounts as fit in a step, at least one, and returns their number. Returns
   * `missingCode` instead if any code is missing or does not match its hash.
   */
  #checkCode({ tx, base, leavesMax }: Step, accounts: readonly Omit<Entry, 'slot'>[]): number | Pause {
    let bytes = 0
    for (const [i, { account, value }] of accounts.entries()) {
      if (bytes > leavesMax * CODE_BYTES_PER_LEAF) return i

      const codeHash = value.length > 0 ? codeHashIn(value) : undefined
      if (codeHash === undefined || this.#checkedCodes.has(wordKey(codeHash))) continue

      const code = getParts(tx, 'code', codeHash) ?? base?.code(codeHash)
      if (code === undefined || !equalBytes(keccak256(code), codeHash))
        return { kind: 'missingCode', account: account.slice(), codeHash: codeHash.slice() }

      bytes += code.length
      if (this.#checkedCodes.size === CHECKED_CODES_MAX) this.#checkedCodes.clear()
      this.#checkedCodes.add(wordKey(codeHash))
    }
    return accounts.length
  }
}

/** Returns the build at the start of a stage. */
function begin(build: TrieBuild, stage: TrieStage): TrieBuild {
  if (stage === 'local') return { ...build, stage, next: FIRST_ROW }
  if (stage === 'owners') return { ...build, stage, next: FIRST_KEY }
  return { ...build, stage, next: build.range.from }
}

/** Writes the rows of a step by appending them to the table, which fills its pages completely. */
function appendRows(tx: WriteTx, writes: readonly RowWrite[]): void {
  // Remove the old versions first. The branches above the previous step's last leaf are at the end of the table, and
  // would keep the new rows from being appended.
  for (const { key } of writes) tx.remove('trie', key)

  for (const { key, row } of writes) {
    if (row === undefined) tx.remove('trie', key)
    else tx.append('trie', key, row)
  }
}

function removeFirstRows(tx: WriteTx, rowsMax: number): void {
  const keys: Uint8Array[] = []
  for (let row = tx.seek('trie', Uint8Array.of(0)); row && keys.length < rowsMax; row = tx.next('trie'))
    keys.push(row.key.slice())
  for (const key of keys) tx.remove('trie', key)
}

/**
 * Runs a step of the stage `owners`. After the last storage trie, it compares the root with the head's
 * header.
 */
function checkOwners({ tx, status, leavesMax }: Step, build: TrieBuild): Progress {
  let account = firstStorageOwner(tx, build.next)
  for (let cost = 0; account !== undefined; cost += OWNER_COST) {
    if (cost >= leavesMax) return { ...build, next: account }
    if (isOrphan(tx, account)) return { kind: 'mismatch', from: status.heads.head.number, orphan: account }
    account = firstStorageOwner(tx, afterAccount(account))
  }
  return compareRoot(tx, status)
}

/** Reports whether an account has a storage trie, but no leaf in the account trie. */
function isOrphan(tx: WriteTx, account: Uint8Array): boolean {
  return (
    tx.get('trie', rootKey(storageOwner(account))) !== undefined &&
    leafValue(trieReader(tx), ACCOUNTS, account) === undefined
  )
}

/**
 * Checks a trie that has failed verification again, because a block or a reorg may have overwritten the wrong
 * value. If the failure was a storage trie without an account, and that is resolved, the stage `owners` is
 * repeated. Otherwise the root is compared again.
 */
function recheck({ tx, status }: Step, trie: Extract<StoredTrie, { readonly kind: 'mismatch' }>): Progress {
  if (trie.orphan !== undefined) return isOrphan(tx, trie.orphan) ? trie : begin(newBuild(), 'owners')
  const now = compareRoot(tx, status)
  return now.kind === 'verified' ? now : trie
}

/** Opens the base state for the chain as this write transaction sees it. */
function openBase(tx: WriteTx, status: Status, sources: BaseSources): BaseLayers {
  const { chainFrom, heads } = status
  const hashAt = (number: number) => {
    const hash = number <= heads.head.number ? readBlockHash(tx, number) : undefined
    return hash && hashText(hash)
  }

  // Return the store's start block. `chainFrom` is the first block that the store has applied after it.
  const first = () => {
    const hash = hashAt(chainFrom - 1)
    assertStored(hash !== undefined, 'the header of the start block must be stored')
    return { number: chainFrom - 1, hash }
  }

  const chain = {
    first,
    hashAt,
    isInGap: (number: number) => isInGap(tx, status, number),
    prunedBelow: prunedBelow(status),
  }
  return new BaseLayers(sources, chain, { tx, snapshot: readBaseMarker(tx) })
}

function includes({ from, to }: KeyRange, key: Uint8Array): boolean {
  return compareBytes(from, key) <= 0 && compareBytes(key, to) < 0
}
