/**
 * A file by which `drover snapshot create` asks a replica to keep its base. While the command reads the top, the file has
 * the oldest block whose history is needed. The command renews it, so the hold of a killed command lapses.
 */
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import { snapshotLimits } from '#snapshot/limits.ts'
import { collectFault } from '#snapshot/repository/repository.ts'
import type { RebaseDeps } from '#snapshot/restore/rebase.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'

const LIFE_MS = snapshotLimits.snapshotLockTtlMs.value
const LOOK_EVERY_MS = 500

const holdFile = (dataPath: string): string => join(dataPath, 'snapshot.hold')

/** Holds until the scope ends. The function returns when a replica has had time to see a new block. */
export function holdReplica(dataPath: string, scope: Scope): (from: number | undefined) => Promise<void> {
  const file = holdFile(dataPath)
  let text = ''
  const write = async (): Promise<void> => {
    try {
      writeFileSync(`${file}.new`, text)
      renameSync(`${file}.new`, file)
    } catch (cause) {
      throw new Fault('disk/not-writable', `${file} cannot be written: ${messageOf(cause)}`, {}, { cause })
    }
  }
  scope.spawn('renew the hold', async (signal) => {
    for (;;) await sleep(LIFE_MS / 12, undefined, { signal }).then(() => collectFault([], write())) // a hold that lapses is noticed
  })
  scope.defer(() => rmSync(file, { force: true }))
  return async (from) => {
    text = String(from ?? '')
    await write()
    if (from !== undefined) await sleep(1.5 * LOOK_EVERY_MS)
  }
}

/** In the applier's thread. Returns what the command still reads. */
export function obeyHolds(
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
  scope.spawn('obey holds', async (signal) => {
    for (; ; await sleep(LOOK_EVERY_MS, undefined, { signal })) {
      const text = await readHold(holdFile(dataPath)).catch(() => undefined) // there is none
      signal.throwIfAborted()
      const bytes = text ? store.historyBytes() : 0
      if (text !== hold?.text)
        hold =
          text === undefined
            ? undefined
            : { text, bytesMax: bytes + snapshotLimits.snapshotHistoryBytesMax.value }
      if (hold?.bytesMax && bytes > hold.bytesMax) {
        log.warn(
          'a snapshot needs too much history: it is pruned. Raise --duty-cycle of drover snapshot create',
        )
        hold.bytesMax = 0
      }
      sharedStatus.setPinnedFrom(hold?.text && hold.bytesMax ? Number(hold.text) : undefined)
    }
  })
  return () => hold && (hold.text === '' ? 'base' : 'localLayer')
}

async function readHold(file: string): Promise<string | undefined> {
  if (Date.now() - (await stat(file)).mtimeMs > LIFE_MS) return undefined
  return /^\d{0,10}$/.exec(await readFile(file, 'utf8'))?.[0]
}
