/**
 * A self-renewing store snapshot at a fixed head, for calls that run longer than a read transaction may stay
 * open. The underlying snapshot is replaced periodically, and each read uses the newest one. The call is
 * aborted if the store can no longer serve the head.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { StateView } from '#chain/state-view.ts'
import type { Pace } from '#lib/pace.ts'
import type { Clock } from '#io/clock.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import { HeadGone, holds } from './answer-context.ts'
import { SNAPSHOT_MS_MAX } from '#replica/rpc/limits.ts'

export interface RenewedSnapshot {
  readonly snapshot: Snapshot
  /**
   * Replaces the underlying snapshot if it is too old, unless a read is in progress.
   *
   * @throws HeadUnavailable
   */
  readonly pace: Pace
  release(): void
}

/**
 * Opens a renewing snapshot at `head`. The caller must release it.
 *
 * @throws HeadUnavailable if the store cannot serve that head
 */
export function bindRenewed(store: Pick<Store, 'snapshot'>, head: BlockRef, clock: Clock): RenewedSnapshot {
  const below: Below = { current: bind(store, head), readsUnderWay: 0, head }
  let untilMs = clock.nowMs() + SNAPSHOT_MS_MAX
  const snapshot = Object.assign(facade(below), fieldsOf(below.current))
  return {
    snapshot,
    pace() {
      if (below.readsUnderWay > 0 || clock.nowMs() < untilMs) return
      const young = bind(store, head)
      below.current.release()
      below.current = young
      Object.assign(snapshot, fieldsOf(young))
      untilMs = clock.nowMs() + SNAPSHOT_MS_MAX
    },
    release: () => below.current.release(),
  }
}

function bind(store: Pick<Store, 'snapshot'>, head: BlockRef): Snapshot {
  const snapshot = store.snapshot()
  if (holds(snapshot, head)) return snapshot
  snapshot.release()
  throw new HeadGone(head)
}

interface Below {
  current: Snapshot
  /** Reads in progress that call `pace`. Their transaction must stay open. */
  readsUnderWay: number
  readonly head: BlockRef
}

/**
 * Copies the snapshot's plain fields. Getters are avoided because V8 allocates those of an object literal in
 * the old generation, where they retain each call's garbage.
 */
function fieldsOf(from: Snapshot) {
  const { sequence, heads, position, historyFrom, chainFrom, hasHoles } = from
  const { headersFrom, catchingUpTo, indexed, compress } = from
  return {
    sequence,
    heads,
    position,
    historyFrom,
    chainFrom,
    hasHoles,
    holds: from.holds,
    headersFrom,
    catchingUpTo,
    indexed,
    compress,
  }
}

/**
 * Delegates each method to the snapshot that is current at call time. There is no spread, so that a new
 * `Snapshot` member fails to compile until it is added here.
 */
function facade(below: Below): Omit<Snapshot, keyof ReturnType<typeof fieldsOf>> {
  const reading = <T>(read: (from: Snapshot) => T): T => {
    below.readsUnderWay++
    try {
      return read(below.current)
    } finally {
      below.readsUnderWay--
    }
  }
  return {
    identity: () => below.current.identity(),
    first: () => below.current.first(),
    baseMark: () => below.current.baseMark(),
    copied: () => below.current.copied(),
    topRows: (number, wanted) => below.current.topRows(kept(below, number), wanted),
    joinPoint: () => below.current.joinPoint(),
    machine: () => below.current.machine(),
    chore: () => below.current.chore(),
    stateAt: (number) => stateAt(below, number),
    seeksAt: (number) => below.current.seeksAt(number),
    changedBy: (number) => below.current.changedBy(kept(below, number - 1) + 1),
    nextSlot: (address, from, number) => below.current.nextSlot(address, from, kept(below, number)),
    proofsAt(number, pace) {
      const proofs = taken(below, (from) => from.proofsAt(kept(below, number), pace))
      if (proofs() === undefined) return undefined
      const read = <T>(prove: (from: NonNullable<ReturnType<typeof proofs>>) => T): T =>
        reading(() => prove(proofs() as NonNullable<ReturnType<typeof proofs>>))
      return {
        stateRoot: () => read((from) => from.stateRoot()),
        account: (address) => read((from) => from.account(address)),
        storageRoot: (address) => read((from) => from.storageRoot(address)),
        slot: (address, slot) => read((from) => from.slot(address, slot)),
      }
    },
    trieRows(number = below.head.number, pace) {
      const rows = taken(below, (from) => from.trieRows(kept(below, number), pace))
      return rows() && { get: (key) => reading(() => rows()?.get(key)) }
    },
    hashAt: (number) => below.current.hashAt(number),
    header: (number) => below.current.header(number),
    numberOf: (hash) => below.current.numberOf(hash),
    block: (number) => below.current.block(number),
    rawBlock: (number, header) => below.current.rawBlock(number, header),
    visitTransactions: (number, visit) => below.current.visitTransactions(number, visit),
    transactionGroup: (number, group) => below.current.transactionGroup(number, group),
    logPlace(number) {
      const place = taken(below, (from) => from.logPlace(number))
      const first = place()
      return first && { ...first, transactionHash: (index) => place()?.transactionHash(index) }
    },
    transactionHashes: (number) => below.current.transactionHashes(number),
    receipts: (number, pace) => reading((from) => from.receipts(number, pace)),
    gasUsed: (number) => below.current.gasUsed(number),
    receiptList: (number) => below.current.receiptList(number),
    receipt: (number, index, list) => below.current.receipt(number, index, list),
    transaction: (hash) => below.current.transaction(hash),
    logs: (number, visit) => reading((from) => from.logs(number, visit)),
    indexedLogs: (search, range, visit) => reading((from) => from.indexedLogs(search, range, visit)),
    side: (key) => below.current.side(key),
    release: () => below.current.release(),
  }
}

function stateAt(below: Below, number: number): StateView {
  const view = taken(below, (from) => from.stateAt(kept(below, number)))
  return {
    account: (address, out) => view().account(address, out),
    slot: (address, slot, out) => view().slot(address, slot, out),
    code: (hash) => view().code(hash),
    blockHash: (at, out) => view().blockHash(at, out),
  }
}

/** Caches a value derived from the snapshot, and derives it again after each renewal. */
function taken<T>(below: Below, take: (from: Snapshot) => T): () => T {
  let from = below.current
  let found = take(from)
  return () => {
    if (from !== below.current) {
      from = below.current
      found = take(from)
    }
    return found
  }
}

/**
 * Checks that a block's state has not been pruned since the call started.
 *
 * @throws HeadUnavailable
 */
function kept({ current, head }: Below, number: number): number {
  if (number < current.historyFrom) throw new HeadGone(head)
  return number
}
