/**
 * The hold file, with which `drover snapshot create` stops a replica from rebasing while a snapshot is taken.
 * While the command reads the local layer, the file also names the oldest block whose state history it needs.
 * Afterwards the replica prunes no blocks, because the command reads them.
 * The command keeps renewing the file, so the hold expires if the command is killed.
 */
import { existsSync, rmSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import { snapshotLimits } from '#cluster/snapshot/limits.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import type { RebaseDeps } from '#cluster/snapshot/restore/rebase.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { writeCheckedFile } from '#base/io/node/disk/small-file.ts'
import { decodeChecked } from '#base/io/storage/checked-file.ts'
import { untilTickMs } from '#base/io/ticks.ts'

const TTL_MS = snapshotLimits.snapshotLockTtlMs.value
const POLL_INTERVAL_MS = 500

const holdFile = (dataPath: string): string => join(dataPath, 'snapshot.hold')

/**
 * Keeps a hold on the replica until the scope closes.
 *
 * @returns a function that sets the oldest block whose history is needed, or clears it. It
 *   waits long enough for the replica to notice.
 */
export function holdReplica(dataPath: string, scope: Scope): (from: number | undefined) => Promise<void> {
  const file = holdFile(dataPath)
  let text = ''
  const write = async (): Promise<void> => {
    try {
      writeCheckedFile(file, text)
    } catch (cause) {
      throw new Fault('disk/not-writable', `cannot write ${file}: ${messageOf(cause)}`, {}, { cause })
    }
  }
  scope.spawn('renew the hold', async (signal) => {
    for (;;) await sleep(TTL_MS / 12, undefined, { signal }).then(() => collectFault([], write())) // an expired hold is detected later
  })
  scope.defer(() => rmSync(file, { force: true }))
  return async (from) => {
    text = String(from ?? '')
    await write()
    await sleep(1.5 * POLL_INTERVAL_MS)
  }
}

/**
 * Polls the hold file and pins the state history that it requests, up to a size limit. Runs in the applier
 * thread.
 *
 * @returns a function that reports which layer is held, if any
 */
export function watchHolds(
  dataPath: string,
  {
    store,
    sharedStatus,
    log,
  }: {
    readonly store: Pick<Store, 'historyBytes'>
    readonly sharedStatus: SharedStatus
    readonly log: Logger
  },
  scope: Scope,
): RebaseDeps['held'] {
  let hold: { readonly text: string; bytesMax: number } | undefined
  scope.spawn('watch snapshot holds', async (signal) => {
    for (; ; await sleep(untilTickMs(Date.now(), POLL_INTERVAL_MS), undefined, { signal })) {
      const text = await readHold(holdFile(dataPath)).catch(() => undefined) // just removed
      signal.throwIfAborted()
      const bytes = text ? store.historyBytes() : 0
      if (text !== hold?.text)
        hold =
          text === undefined
            ? undefined
            : { text, bytesMax: bytes + snapshotLimits.snapshotHistoryBytesMax.value }
      if (hold?.bytesMax && bytes > hold.bytesMax) {
        log.warn(
          'snapshot creation is holding too much state history: pruning it; raise --duty-cycle of drover snapshot create',
        )
        hold.bytesMax = 0
      }
      sharedStatus.setPinnedFrom(hold?.text && hold.bytesMax ? Number(hold.text) : undefined)
    }
  })
  return () => hold && (hold.text === '' ? 'base' : 'localLayer')
}

/** Returns the text of a hold file, or undefined if it is missing, expired or damaged. */
export async function readHold(file: string): Promise<string | undefined> {
  if (!existsSync(file) || Date.now() - (await stat(file)).mtimeMs > TTL_MS) return undefined
  return decodeChecked(await readFile(file))
}
