/**
 * Serves state sync requests from other members: ranges, bytecode, old blocks, prestates and join points.
 * Each response is one short read.
 */
import { refOf } from '#chain/block/frame.ts'
import type { Exchange } from '#net/exchange.ts'
import { compareBytes } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import { type KeyValue, reading } from '#io/storage/key-value.ts'
import { copiedPacks, copiedSlotCount } from '#store/base-state/copy.ts'
import { isTrueFor, readMark } from '#store/base-state/copy-mark.ts'
import { HASH_BYTES, isEnd, isKey } from '#store/base-state/entries.ts'
import { ACCOUNT_KEY_BYTES, SLOT_KEY_BYTES } from '#store/rows/rows.ts'
import type { Store } from '#store/store.ts'
import { answeringState, type StateHandlers } from '#link/codec/state-sync.ts'
import { CODES_MAX } from '#replica/state-sync/limits.ts'
import { blockToRead } from '#replica/state-sync/source.ts'
import { notNow, trustIn, withCopy } from '#replica/state-sync/steady.ts'
import { offeredJoinPoint } from './join-points.ts'
import { giveOlder } from './older-blocks.ts'
import { givePrestates } from './prestates.ts'

/** Packs in one response to a member (240 KB). */
const PACKS_MAX = 128
/** Changed accounts and slots in one response to a member. */
const ROWS_MAX = 4_096
const NOTHING = new Uint8Array(0)

/**
 * Creates the handler for state requests from other members.
 *
 * @param prove the proof level that this replica requires of a frame. Frames that a master executes on a
 *   replica's prestate never reach `root`, so a replica that requires it serves no prestates.
 */
export function giveState(
  store: Pick<Store, 'snapshot'>,
  copy: Pick<KeyValue, 'read'>,
  {
    prove,
    isCopyingOlder,
    more,
  }: {
    readonly prove: string
    readonly isCopyingOlder?: () => boolean
    readonly more?: StateHandlers | undefined
  },
): Exchange {
  return answeringState({
    ...more,
    range: ({ from }) =>
      withCopy(store, (snapshot) =>
        reading(copy, (tx) => {
          if (!isKey(from)) throw malformed()
          // The syncer may have written since the snapshot read its cursor.
          const mark = readMark(tx)
          if (mark === undefined || !isTrueFor(mark, snapshot))
            throw notNow('synced state changed during the request')
          if (compareBytes(from, mark.next) >= 0) return { ...mark, packs: NOTHING, to: from }
          return { ...mark, ...copiedPacks(tx, mark, { from, packsMax: PACKS_MAX }) }
        }),
      ),
    rows: ({ from }) =>
      withCopy(store, (snapshot, mark) => {
        if (from.length !== ACCOUNT_KEY_BYTES && from.length !== SLOT_KEY_BYTES) throw malformed()
        // Only after a complete sync does this replica have the code of every account at the rows' block.
        if (!isEnd(mark.next)) throw notNow('replica has not finished state sync')
        if (trustIn(snapshot).isInDoubt) throw notNow('masters dispute a block')
        const at = blockToRead(snapshot)
        const { rows, next = NOTHING } = snapshot.topRows(at.number, { from, rowsMax: ROWS_MAX })
        return { first: snapshot.first().number, readAt: refOf(at), rows, next }
      }),
    codes: ({ hashes }) =>
      withCopy(store, (snapshot) => {
        if (hashes.some(({ length }) => length !== HASH_BYTES)) throw malformed()
        const state = snapshot.stateAt(snapshot.heads.head.number)
        return { codes: hashes.slice(0, CODES_MAX).flatMap((hash) => state.code(hash) ?? []) }
      }),
    slotCount: ({ account }) =>
      withCopy(store, (_, mark) => {
        if (account.length !== HASH_BYTES) throw malformed()
        if (!isEnd(mark.next)) throw notNow('replica has not finished state sync')
        return { slots: reading(copy, (tx) => copiedSlotCount(tx, mark, account)) }
      }),
    older({ hash }) {
      if (hash.length !== HASH_BYTES) throw malformed()
      return giveOlder(store, hash, isCopyingOlder?.() === true)
    },
    prestate: prove === 'root' || prove === 'hash' ? () => ({ rows: [] }) : givePrestates(store),
    joinPoint: () => ({ point: reading(copy, offeredJoinPoint) }),
  })
}

function malformed(): Fault {
  return new Fault('state-sync/malformed', 'request contains a key of the wrong length')
}
