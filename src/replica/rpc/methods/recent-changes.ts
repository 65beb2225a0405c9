/**
 * An index in memory for the keys that the newest blocks changed. Many callers poll those blocks with filters of their own,
 * and each would otherwise compare all keys with its filter.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { Steps } from '#base/lib/steps.ts'
import { toHex } from '#base/lib/bytes.ts'
import { commonKeys } from '#base/lib/common-keys.ts'
import type { StateMatcher } from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { ACCOUNT_KEY_BYTES } from '#store/rows/rows.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { type Changed, type ChangedKey, selectKeys } from './block-delta.ts'

/** Blocks further below the head are read as history, and are not indexed. */
const DEPTH_MAX = blocksLasting(60_000)
/** The estimated memory of an indexed key. */
const KEY_BYTES = 800
/** Stands for the slot of a key that is an account. */
const NO_SLOT = ''

type Wanted = StateMatcher['hashed']

interface KeyIndex extends Changed {
  /** The positions in `keys`, by the hash of the account and then by the hash of the slot. */
  readonly byAccount: ReadonlyMap<string, ReadonlyMap<string, number>>
  /** The same by the hash of the slot alone. */
  readonly bySlot: ReadonlyMap<string, readonly number[]>
  readonly heldBytes: number
}

/** Returns the changes of a canonical block that a filter selects, and the number of keys that it has examined. */
export function* selectChanges(
  number: number,
  wanted: Wanted,
  context: RpcContext,
): Steps<Changed & { readonly examined: number }> {
  const { storeView, cache, head } = context
  const key = `changed keys ${storeView.hashAt(number)}`
  const isFiltered = (wanted.addresses ?? wanted.slots) !== undefined
  const mayShare = isFiltered && head.head.number - number <= DEPTH_MAX

  const cached = mayShare ? cache.get<KeyIndex>(key, () => undefined) : undefined
  if (cached !== undefined) {
    const changed = lookUp(cached, wanted)
    return { ...changed, examined: changed.keys.length }
  }

  const stored = storeView.changedBy(number)
  const examined = stored.keys.length
  if (!mayShare || !cache.shouldIndex(key, indexBytesOf(stored)))
    return { ...(yield* selectKeys(stored, wanted, context)), examined }

  const index = yield* indexOf(yield* selectKeys(stored, undefined, context), context)
  cache.set(key, index)
  return { ...lookUp(index, wanted), examined }
}

function* indexOf({ keys, cleared }: Changed, { isSliceOver, pace }: RpcContext): Steps<KeyIndex> {
  const byAccount = new Map<string, Map<string, number>>()
  const bySlot = new Map<string, number[]>()
  for (const [i, { account, slot, tagged }] of keys.entries()) {
    if (isSliceOver?.()) yield
    pace()

    const hash = slot === undefined ? NO_SLOT : toHex(tagged, ACCOUNT_KEY_BYTES)
    byAccount.getOrInsertComputed(account, () => new Map()).set(hash, i)
    bySlot.getOrInsertComputed(hash, () => []).push(i)
  }
  return { keys, cleared, byAccount, bySlot, heldBytes: indexBytesOf({ keys, cleared }) }
}

/** Estimates the memory of the index of these changes. */
export function indexBytesOf({
  keys,
  cleared,
}: Record<'keys' | 'cleared', { readonly length: number }>): number {
  return KEY_BYTES * (keys.length + cleared.length)
}

/** Returns what `selectKeys` would for a filter with addresses or slots. */
function lookUp({ keys, cleared, byAccount, bySlot }: KeyIndex, { addresses, slots }: Wanted): Changed {
  const wantedSlots = slots && new Set([NO_SLOT, ...slots.keys()])
  const positions =
    addresses === undefined
      ? valuesOf(bySlot, wantedSlots).flat()
      : valuesOf(byAccount, addresses).flatMap((ofAccount) => valuesOf(ofAccount, wantedSlots))

  return {
    keys: positions.sort((a, b) => a - b).map((i) => keys[i] as ChangedKey),
    cleared: cleared.filter(({ account }) => addresses?.has(account) !== false),
  }
}

/** Lists the values of the wanted keys, or of all keys. */
function valuesOf<T>(map: ReadonlyMap<string, T>, wanted: ReadonlySetLike<string> | undefined): T[] {
  return wanted === undefined ? [...map.values()] : commonKeys(map, wanted).map((key) => map.get(key) as T)
}
