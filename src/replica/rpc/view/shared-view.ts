/**
 * Shares one reference-counted *view* of the store, which is an LMDB read transaction, among all requests on
 * an RPC thread, for as long as it reflects the latest commit.
 *
 * Each commit has a sequence number, which the applier publishes to all threads before it commits. A view
 * with that number is therefore up to date. While the numbers differ, each request opens a new view. No view
 * is shared for longer than SHARED_MS_MAX, because an old reader prevents LMDB from reusing pages. Frequently
 * decoded data, such as the head's header and state view, is cached with the view.
 */
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Store } from '#store/store.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { RepairMarker } from '#store/base-state/repair-marker.ts'

/**
 * The age up to which new requests share a view. A request keeps it for up to 500 ms more (`VIEW_MS_MAX`), so
 * a view lives for at most 750 ms, within the second that the store allows.
 */
const SHARED_MS_MAX = 250
const MEMOIZED_BLOCKS_MAX = 64

export interface SharedViews {
  /** Returns an up-to-date view, which the caller must release. */
  acquire(): StoreView
  /** Stops sharing the current view, and releases it once unused. Call it before closing the store. */
  releaseIdle(): void
}

/** A store view with its reference count. */
interface Shared {
  readonly storeView: StoreView
  /** What requests receive: the view with memoized reads, whose `release` only drops one reference. */
  readonly facade: StoreView
  users: number
}

/** Creates the view pool of one RPC thread. */
export function createSharedViews(
  store: Pick<Store, 'view'>,
  { sharedStatus, clock }: { readonly sharedStatus: SharedStatus; readonly clock: Clock },
): SharedViews {
  let current: Shared | undefined
  let timer: Timer | undefined

  const releaseIdle = (): void => {
    timer?.cancel()
    const retired = current
    current = undefined
    if (retired?.users === 0) retired.storeView.release()
  }

  const release = (shared: Shared): void => {
    shared.users--
    if (shared.users === 0 && shared !== current) shared.storeView.release()
  }

  const renew = (): Shared => {
    releaseIdle()
    const shared = share(store.view(), () => release(shared))
    current = shared
    timer = clock.after(SHARED_MS_MAX, releaseIdle)
    return shared
  }

  return {
    releaseIdle,
    acquire() {
      const shared = current?.storeView.sequence === sharedStatus.sequence() ? (current as Shared) : renew()
      shared.users++
      return shared.facade
    },
  }
}

/** Wraps a view for sharing. */
function share(storeView: StoreView, release: () => void): Shared {
  let lastState: { readonly number: number; readonly view: StateView } | undefined
  let lastFlag: { readonly number: number; readonly isWithoutRules: boolean } | undefined
  let repairMarker: RepairMarker | undefined

  const facade: StoreView = {
    ...storeView,
    repairMarker: () => (repairMarker ??= storeView.repairMarker()),
    header: memoized((number) => storeView.header(number)),
    hashAt: memoized((number) => storeView.hashAt(number)),
    rawBlock: (number) => storeView.rawBlock(number, facade.header(number)),
    isWithoutRules(number) {
      if (lastFlag?.number !== number) lastFlag = { number, isWithoutRules: storeView.isWithoutRules(number) }
      return lastFlag.isWithoutRules
    },
    stateAt(number) {
      if (lastState?.number !== number) lastState = { number, view: storeView.stateAt(number) }
      return lastState.view
    },
    release,
  }
  return { storeView, facade, users: 0 }
}

/** Memoizes a read by block number, for the first `MEMOIZED_BLOCKS_MAX` blocks that are read. */
function memoized<T>(read: (number: number) => T): (number: number) => T {
  const values = new Map<number, T>()
  return (number) => {
    const known = values.get(number)
    if (known !== undefined) return known

    const value = read(number)
    if (values.size < MEMOIZED_BLOCKS_MAX) values.set(number, value)
    return value
  }
}
