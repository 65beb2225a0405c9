/**
 * The hold file, with which `drover snapshot create` stops a replica from rebasing while a snapshot is taken.
 * A hold has two phases.
 *
 * First the command reads the replica's *local layer*, the rows that blocks have written on top of its base
 * state. The file then holds the number of the oldest block whose state history the command needs.
 *
 * Afterwards the file's text is empty. The replica may then prune its state history, but no blocks, because
 * the command is reading them.
 *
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

/** The age at which a hold file that has not been renewed expires. */
const TTL_MS = snapshotLimits.snapshotLockTtlMs.value
const RENEW_INTERVAL_MS = TTL_MS / 12
/** The interval at which the replica reads the hold file. */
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
    // Ignore a failed renewal: `collectFault` puts its Fault into a list that is discarded. If the hold
    // expires as a result, the snapshot detects that later.
    for (;;) await sleep(RENEW_INTERVAL_MS, undefined, { signal }).then(() => collectFault([], write()))
  })
  scope.defer(() => rmSync(file, { force: true }))

  return async (from) => {
    text = String(from ?? '')
    await write()
    await sleep(1.5 * POLL_INTERVAL_MS)
  }
}

/**
 * Polls the hold file, and keeps the state history that it requests from being pruned, up to a size limit.
 * Runs in the applier thread.
 *
 * @returns a function that reports the phase of the hold: `localLayer` for the first, `base` for the second,
 * and undefined if there is no hold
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
  /** The current hold. `bytesMax` limits the state history while it lasts, and becomes 0 once that is exceeded. */
  let hold: { readonly text: string; bytesMax: number } | undefined

  /** Updates the hold from the text of the file, which is undefined if there is no valid file. */
  const update = (text: string | undefined): void => {
    const bytes = text ? store.historyBytes() : 0
    if (text === undefined) hold = undefined
    else if (text !== hold?.text)
      hold = { text, bytesMax: bytes + snapshotLimits.snapshotHistoryBytesMax.value }

    if (hold?.bytesMax && bytes > hold.bytesMax) {
      log.warn(
        'snapshot creation is holding too much state history: pruning it; raise --duty-cycle of drover snapshot create',
      )
      hold.bytesMax = 0
    }

    // Protect the requested block from pruning, but only in the first phase and within the size limit.
    sharedStatus.setPinnedFrom(hold?.text && hold.bytesMax ? Number(hold.text) : undefined)
  }

  scope.spawn('watch snapshot holds', async (signal) => {
    for (;;) {
      // Treat a failed read as no hold, because the command may just have removed the file.
      const text = await readHold(holdFile(dataPath)).catch(() => undefined)
      signal.throwIfAborted()
      update(text)

      await sleep(untilTickMs(Date.now(), POLL_INTERVAL_MS), undefined, { signal })
    }
  })

  return () => {
    if (hold === undefined) return undefined
    return hold.text === '' ? 'base' : 'localLayer'
  }
}

/** Returns the text of a hold file, or undefined if it is missing, expired or damaged. */
export async function readHold(file: string): Promise<string | undefined> {
  if (!existsSync(file) || Date.now() - (await stat(file)).mtimeMs > TTL_MS) return undefined
  return decodeChecked(await readFile(file))
}
