/**
 * Repairs a copy of the state that the trie's build has found to be wrong:
 *
 * 1. It marks the copy as wrong, so that readers skip it and other members do not receive it.
 * 2. It locates the wrong keys with the proofs of a node or another replica, stores their right values as
 *    corrections, and rebuilds only those parts of the trie.
 * 3. If no source has proofs, or too much is wrong, it makes state sync download a new copy.
 *
 * Searches and downloads are limited for each repair. At the limit, the copy stays unused until a restart.
 */
import { describeBlock } from '#chain/block/block-ref.ts'
import type { Header } from '#chain/header/header.ts'
import type { TrieReader } from '#chain/trie/rows.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { anySignal } from '#lib/abort.ts'
import { Backoff } from '#lib/backoff.ts'
import { compareBytes, equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import { CORRECTIONS_MAX, type Repair } from '#store/base-state/corrections.ts'
import { type Entry, keyAfter, keyOf, type Range } from '#store/base-state/entries.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { inSnapshot, type Store, type StoreWriter } from '#store/store.ts'
import { fetchAccount, findWrongLeaves } from '#store/trie/find-wrong-leaves.ts'
import type { TrieStep } from '#store/trie/trie-status.ts'
import { blockToRead, type ProofSource, type SourceCandidate } from '#replica/state-sync/source.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'

/** One search finds all wrong keys, except that it finds the slots of only one account that does not exist. */
const SEARCHES_MAX = 16
/** Each partial rebuild hashes the store's own keys again, so more parts than this are rebuilt as one. */
const REBUILDS_MAX = 8
/** Tries are compared this far below the head, because a source may not have the newest blocks yet. */
const SOURCE_LAG_BLOCKS = 2
const RETRY = { minMs: 250, maxMs: 60_000 }
/** How long to retry sources that are out of reach before the state is downloaded again, which takes much longer. */
const SOURCE_WAIT_MS = 600_000
/** Faults which show that waiting for a source will not help. */
const WITHOUT_PROOFS = ['state-sync/no-proofs', 'peer/no-snap', 'peer/other-chain', 'peer/address']

export interface RepairDeps {
  readonly store: Pick<Store, 'snapshot' | 'hasPartialState' | 'buildTrie' | 'rebuildTrie' | 'trieStatus'>
  /** Commits a change. Returns false if the store cannot be written now. */
  readonly commit: (change: (writer: StoreWriter) => void) => boolean
  /** Lists the sources of proofs and bytecode that are known now, best first. */
  readonly sources: () => readonly SourceCandidate<ProofSource>[]
  readonly clock: Clock
  readonly log: Logger
}

type Mismatch = Extract<TrieStep, { kind: 'mismatch' }>
type MissingCode = Extract<TrieStep, { kind: 'missingCode' }>
type Damage = Mismatch | MissingCode | { readonly kind: 'undecodable' }
type KeyRange = Pick<Range, 'from' | 'to'>

export class Repairer {
  readonly #deps: RepairDeps
  readonly #backoff = new Backoff(RETRY)
  /** The parts of the trie that lack their corrections. After a kill, the next search finds them again. */
  #stale: KeyRange[] = []
  /** The keys of the latest corrections. */
  #corrected = new Set<Hex>()
  #searches = 0
  #retryAtMs = Number.NEGATIVE_INFINITY
  #failingSinceMs: number | undefined
  #hasCopiedAgain = false
  #lastProblem: string | undefined

  constructor(deps: RepairDeps) {
    this.#deps = deps
  }

  /** Makes readers skip the copy. */
  distrust(damage: Damage): void {
    if (inSnapshot(this.#deps.store, (snapshot) => snapshot.repairMarker().verdict) !== 'trusted') return
    // A store that started at genesis has no copy, only its own rows.
    if (!this.#deps.store.hasPartialState()) return this.#apply({ kind: 'verdict', verdict: 'wrongRows' })
    this.#apply({ kind: 'verdict', verdict: 'wrongBase' })
    this.#deps.log.warn('the copy of the state is wrong: repairing it', { reason: describe(damage) })
  }

  /** Takes the next step of the repair, if one is due. Resolves to true if the build can continue. */
  async repair(damage: Damage, signal: AbortSignal): Promise<boolean> {
    const { store, clock } = this.#deps
    const stale = damage.kind === 'mismatch' ? this.#stale.shift() : undefined
    if (stale !== undefined) {
      store.rebuildTrie(stale)
      return true
    }
    if (clock.nowMs() < this.#retryAtMs || !store.hasPartialState()) return false
    if (damage.kind === 'undecodable') return this.#copyAgain(describe(damage))
    if (this.#searches === SEARCHES_MAX || this.#room() <= 0)
      return this.#copyAgain('too much of it is wrong')
    const reasons: string[] = []
    let mayRecover = false
    for (const { name, open } of this.#deps.sources()) {
      const done = new AbortController()
      try {
        const source = await open(anySignal(signal, done.signal))
        await (damage.kind === 'mismatch' ? this.#search(damage, source) : this.#fetchCode(damage, source))
        this.#backoff.reset()
        this.#failingSinceMs = undefined
        return true
      } catch (error) {
        if (signal.aborted || !(error instanceof Fault)) throw error
        reasons.push(`${name}: ${error.message}`)
        mayRecover ||= !WITHOUT_PROOFS.includes(error.code)
      } finally {
        done.abort()
      }
    }
    const reason = `no source has proofs (${reasons.join('; ') || 'none is known'})`
    this.#failingSinceMs ??= clock.nowMs()
    if (!mayRecover || clock.nowMs() - this.#failingSinceMs >= SOURCE_WAIT_MS) return this.#copyAgain(reason)
    return this.#pause('warn', 'cannot locate the wrong state yet: retrying', reason)
  }

  async #search({ from, orphan }: Mismatch, source: ProofSource): Promise<void> {
    const { store } = this.#deps
    const at = inSnapshot(store, ({ header, heads, historyFrom }) =>
      header(Math.max(from, historyFrom, heads.head.number - SOURCE_LAG_BLOCKS)),
    )
    if (at === undefined) throw notReady('the head has moved back')
    const withRows = <T>(read: (rows: TrieReader) => T): T =>
      inSnapshot(store, (snapshot) => {
        const isKept = snapshot.hashAt(at.number) === at.hash && at.number >= snapshot.historyFrom
        const rows = isKept ? snapshot.unverifiedTrieRows(at.number) : undefined
        if (rows === undefined) throw notReady(`the state of block ${describeBlock(at)} is no longer stored`)
        return read(rows)
      })
    const [entries, room]: [Entry[], number] = [[], this.#room()]
    for await (const entry of findWrongLeaves({ at, withRows, fetchProof: source.proof }, orphan))
      if (entries.push(entry) > room) {
        this.#searches = SEARCHES_MAX
        return
      }
    withRows(() => {}) // the block must still be canonical when its values are stored
    this.#searches++
    if (this.#correct(entries, at, source)) this.#stale = rangesOf(entries)
  }

  /** Fetches the code or, if the account should have another code hash, corrects the account. */
  async #fetchCode({ account, codeHash }: MissingCode, source: ProofSource): Promise<void> {
    const code = (await source.codes([codeHash])).find((one) => equalBytes(keccak256(one), codeHash))
    if (code !== undefined) {
      this.#apply({ kind: 'code', code })
      return this.#deps.log.warn('replaced missing or damaged code', {
        hash: toHex(codeHash),
        source: source.name,
      })
    }
    const at = inSnapshot(this.#deps.store, blockToRead)
    const entry = await fetchAccount({ at, fetchProof: source.proof }, account)
    if (toHex(codeHashIn(entry.value) ?? entry.value) === toHex(codeHash))
      throw new Fault('state-sync/no-code', `it did not return the bytecode with hash ${toHex(codeHash)}`)
    this.#correct([entry], at, source)
  }

  /**
   * Stores corrections. Returns false if one of them was stored before: the key then has a wrong row in the store
   * itself, which hides the base state.
   */
  #correct(entries: readonly Entry[], at: Header, { name: source }: ProofSource): boolean {
    const { log } = this.#deps
    const keys = entries.map((entry) => toHex(keyOf(entry)))
    const again = keys.find((key) => this.#corrected.has(key))
    if (again !== undefined) {
      this.#apply({ kind: 'verdict', verdict: 'wrongRows' })
      this.#retryAtMs = Number.POSITIVE_INFINITY
      log.error('cannot repair a value that a block has written', {
        hashedKey: again,
        block: describeBlock(at),
      })
      return false
    }
    this.#apply({ kind: 'values', entries })
    this.#corrected = new Set(keys)
    log.warn('corrected wrong state', { values: keys.length, firstHashedKey: keys[0], source })
    return true
  }

  #copyAgain(reason: string): boolean {
    const { store, log } = this.#deps
    const marker = inSnapshot(store, (snapshot) => snapshot.stateSyncMarker())
    if (marker === undefined || this.#hasCopiedAgain)
      return this.#pause(
        'error',
        'cannot repair the copy of the state: give this replica a source that has the right state, such as a node with --state sync or a newer snapshot',
        reason,
      )
    this.#apply({ kind: 'discardCopy', copyNumber: marker.copyNumber })
    store.rebuildTrie()
    log.warn('discarding the copy of the state', { reason })
    this.#hasCopiedAgain = true
    this.#searches = 0
    this.#stale = []
    this.#corrected.clear()
    return true
  }

  #pause(level: 'warn' | 'error', message: string, reason: string): false {
    const { clock, log } = this.#deps
    if (message !== this.#lastProblem) log[level](message, { reason })
    this.#lastProblem = message
    this.#retryAtMs = clock.nowMs() + this.#backoff.nextMs()
    return false
  }

  #room(): number {
    return CORRECTIONS_MAX - inSnapshot(this.#deps.store, (snapshot) => snapshot.repairMarker().repairs)
  }

  #apply(repair: Repair): void {
    if (!this.#deps.commit((writer) => writer.repair(repair)))
      throw notReady('the store is in a large commit')
  }
}

/** Covers the keys of the entries with a few ranges, normally one for each account. */
function rangesOf(entries: readonly Entry[]): KeyRange[] {
  const groups = [...Map.groupBy(entries, ({ account }) => toHex(account)).values()]
  return (groups.length > REBUILDS_MAX ? [entries] : groups).map((group) => {
    const keys = group.map(keyOf).sort(compareBytes)
    return { from: keys[0] as Uint8Array, to: keyAfter(keys.at(-1) as Uint8Array) }
  })
}

function describe(damage: Damage): string {
  switch (damage.kind) {
    case 'mismatch':
      return damage.orphan ? `it has slots but no account for ${toHex(damage.orphan)}` : 'state root mismatch'
    case 'missingCode':
      return `code ${toHex(damage.codeHash)} is missing or damaged`
    case 'undecodable':
      return 'a part of it cannot be decoded'
  }
}
