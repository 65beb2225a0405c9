/** Plants a wrong balance in a stopped replica, as if it had gone wrong just after a check of the state root. */
import { join } from 'node:path'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, fromHex, type Hex } from '#base/lib/bytes.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { syncedStatePath } from '#service/replica/synced-state.ts'
import { putRootCheckMarker } from '#store/base-state/root-check-marker.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { PoolMember } from './pool.ts'

export async function plantBalance(replica: PoolMember, holder: Hex): Promise<void> {
  const account = keccak256(fromHex(holder))
  const copy = openLmdb({ path: syncedStatePath(replica), mode: 'writer', durable: true })
  rewriteCopy(copy, (entries) =>
    entries.map((entry) =>
      equalBytes(entry.account, account) && entry.slot.length === 0
        ? { ...entry, value: entry.value.with(-1, Number(entry.value.at(-1)) ^ 0x40) }
        : entry,
    ),
  )
  await copy.close()

  const store = openLmdb({ path: join(replica.dataPath, 'store'), mode: 'writer', durable: true })
  store.write((tx) => putRootCheckMarker(tx, { restartCheckAtMs: Date.now() + 86_400_000 }))
  await store.close()
}
