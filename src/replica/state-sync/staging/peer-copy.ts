/**
 * The copy of the state from other replicas, called peers here. Their ranges have no proofs, so they are
 * staged, and become part of the synced state only after the check (check.ts). Until then the replica fetches
 * keys on demand.
 *
 * The staged state names the peers that have contributed to it. Any peer or node can continue it, and after
 * a mismatch all of those peers are accused, because a state root does not show which range is wrong.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { compareBytes } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { FIRST_KEY, isEnd, type Range } from '#store/base-state/entries.ts'
import { discardStagedState, readStagedMarker, stageRange } from '#store/base-state/staged-state.ts'
import { recordReadBlock } from '#store/base-state/synced-state.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import { discardOverlay } from '#replica/state-sync/member-source.ts'
import type { Source, SourceCandidate } from '#replica/state-sync/source.ts'
import { type CheckDeps, checkStagedState, createStagedLoader, pinHistory } from './check.ts'

export interface PeerCopyDeps extends CheckDeps {
  readonly sharedStatus: Pick<SharedStatus, 'setStagedFrom'>
  /** Called with the link addresses of the peers whose state is suspect. */
  readonly onWrongState: (peers: readonly string[], reason: string) => void
  readonly clock: Clock
}

/**
 * Returns the key from which the ranges of `source` must be staged, or undefined if they go straight to the
 * synced state. Proven ranges are staged only to continue a peer's copy that is ahead of the synced state.
 *
 * @param synced the key at which the synced state ends
 */
export function stagingCursor(source: Source, synced: Uint8Array, copy: KeyValue): Uint8Array | undefined {
  const next = reading(copy, readPeerCursor)
  if (source.origin.kind === 'peer') return next

  return source.origin.kind === 'proven' && compareBytes(next, synced) > 0 ? next : undefined
}

/** Returns the key up to which peers' ranges are staged. */
function readPeerCursor(tx: Parameters<typeof readStagedMarker>[0]): Uint8Array {
  const { next, peers } = readStagedMarker(tx)
  return peers.length > 0 ? next : FIRST_KEY
}

/** Appends a range of `source` to the staged state. The store must have applied `readAt`. */
export function stagePeerRange(
  { readAt, ...range }: Range & { readonly readAt: BlockRef },
  { origin }: Source,
  copy: KeyValue,
): void {
  // Record the block in the sync marker, so that a reorg which removes it restarts state sync, and so that the
  // check uses no older block.
  copy.write((tx) => recordReadBlock(tx, readAt))
  stageRange(copy, range, readAt, origin.kind === 'peer' ? origin.address : undefined)
}

/**
 * Returns the staged state as a candidate source once all its ranges have arrived, because its check and its
 * load need no other source.
 */
export function stagedCandidate({ store, copy }: CheckDeps): SourceCandidate | undefined {
  if (!isEnd(reading(copy, readPeerCursor))) return undefined

  const name = 'the staged state'
  const source: Source = {
    name,
    origin: { kind: 'proven' },
    async *ranges() {},
    slotCount: async () => undefined,
    // The code of the ranges was stored with them, so only code that blocks have deployed is still needed.
    codes: async (hashes) =>
      withView(store, (view) => {
        const state = view.stateAt(view.heads.head.number)
        return hashes.flatMap((hash) => state.code(hash)?.slice() ?? [])
      }),
  }
  return { name, isLocal: true, open: async () => source }
}

/**
 * Checks the complete staged state, and returns the source that loads it, with code from `source`. After a
 * mismatch it accuses the peers, drops the staged state, and returns undefined.
 *
 * @param run.onStep is called after each step, and may throw
 * @throws Fault state-sync/not-ready, store/*
 */
export async function verifyPeerCopy(
  source: Source,
  { onStep, signal }: { readonly onStep: () => void; readonly signal: AbortSignal },
  deps: PeerCopyDeps,
): Promise<Source | undefined> {
  const { copy, clock, sharedStatus } = deps
  const { peers } = reading(copy, readStagedMarker)

  // Yield after each step, because this thread must serve other members. Ignore the duty cycle, which is meant
  // to spare a source.
  let step = checkStagedState(deps)
  try {
    for (; step.kind === 'moved'; step = checkStagedState(deps)) {
      pinHistory(copy, sharedStatus)
      onStep()
      await clock.sleep(0, signal)
    }
  } finally {
    sharedStatus.setStagedFrom(undefined)
  }

  const { kind, block } = step
  if (kind === 'mismatch') {
    const reason = `the state copied from ${peers.join(', ')} does not have the state root of block ${describeBlock(block)}`
    deps.onWrongState(peers, reason)
    discardOverlay(copy)
    discardStagedState(copy)
    return undefined
  }

  const load = createStagedLoader(copy)
  return {
    name: peers.join(', '),
    origin: { kind: 'staged' },
    async *ranges(from) {
      await clock.sleep(0, signal)
      yield { ...load(from), readAt: block }
    },
    slotCount: async () => undefined,
    codes: (hashes) => source.codes(hashes),
  }
}
