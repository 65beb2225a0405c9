/** Checks sealed history against the chain, by hashing the whole state at an old block. */
import type { Clock } from '#base/io/clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { FIRST_KEY, isEnd } from '#store/base-state/entries.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import type { OpenChain, SealedHistory } from '#store/sealed/sealed-history.ts'
import { bottomOf, type Chain } from '#store/sealed/segment.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { StateRootBuilder } from '#store/trie/compute-root.ts'
import type { LocalHistory } from './local-history.ts'

/** The entries of one step, which takes some tens of milliseconds. */
const ENTRIES_MAX = 4_096
const RETRY_MS = 100

export interface OldStateDeps {
  readonly store: Pick<Store, 'view'>
  readonly local: LocalHistory
  readonly openChain: OpenChain
  readonly clock: Clock
}

/** The state after a block, as the served segments and the unserved ones of `below` yield it. */
export interface OldState {
  readonly number: number
  readonly below: Chain
}

/**
 * Runs `read` on a view and on the segments that lead from it to an old state. Long tasks call it for each step,
 * because the store prunes its own history as further segments are sealed.
 *
 * @throws Fault history/not-ready if the replica no longer has that state
 */
export async function withOldState<T>(
  { number, below }: OldState,
  { store, local, openChain, clock }: OldStateDeps,
  read: (view: StoreView, history: SealedHistory | undefined) => T,
): Promise<T> {
  let facts = local.facts()
  for (; facts === undefined; facts = local.facts()) await clock.sleep(RETRY_MS)

  const chain = local.chain(facts, below).filter(({ last }) => last.number <= facts.head.number)
  const history = number < facts.ownFrom && chain.length > 0 ? openChain(chain) : undefined
  return withView(store, (view) => {
    const isReachable =
      (history?.top ?? number) >= view.prunedTo && (history === undefined || bottomOf(chain) <= number)
    if (!facts.isVerified || !isReachable || view.catchingUpTo !== undefined)
      throw new Fault('history/not-ready', `the state of block ${number} cannot be read now`)
    return read(view, history)
  })
}

/**
 * Reports whether an old state has the root that its block's header has.
 *
 * @param options.onStep is called as the check advances
 * @throws Fault history/not-ready, history/unavailable
 */
export async function hasRightRoot(
  state: OldState,
  deps: OldStateDeps,
  { loadPercent = 100, onStep, signal }: { loadPercent?: number; onStep?: () => void; signal: AbortSignal },
): Promise<boolean> {
  const { number } = state
  const root = withView(deps.store, (view) => view.header(number)?.stateRoot) ?? notReady(number)
  const pause = createThrottle(loadPercent, deps.clock, signal)
  const slices = new TimeSlices(deps.clock, signal)
  const builder = new StateRootBuilder()
  using _pin = deps.local.pin(number)

  for (let from = FIRST_KEY; !isEnd(from);) {
    const range = await withOldState(state, deps, (view, history) => {
      const later =
        view.stateRange(history?.top ?? number, { from, entriesMax: ENTRIES_MAX }) ?? notReady(number)
      return history?.rangeAt(number, later, ENTRIES_MAX) ?? later
    })
    if (!range.entries.every((entry) => builder.add(entry))) return false

    from = range.to
    onStep?.()
    await pause()
    if (slices.isOver()) await slices.pause()
  }
  return equalBytes(builder.root(), root)
}

function notReady(number: number): never {
  throw new Fault('history/not-ready', `the header or a part of the state of block ${number} is not here yet`)
}
